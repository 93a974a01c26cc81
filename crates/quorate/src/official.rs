//! The images of `components: { source: official }`. Start at [`images`].

use std::collections::BTreeMap;

use quorate_base::{flannel, releases::OFFICIAL_ETCD, version::Version};
use quorate_plan::{
    control_plane::pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
    primitives::image::canonical,
};

use crate::{exit::Exit, failure::Failure};

/// kubeadm's default `imageRepository`.
const REPOSITORY: &str = "registry.k8s.io";

/// Image references by role, as containerd stores them. kubeadm's configuration names the tags of etcd and CoreDNS, so a kubeadm with newer defaults
/// runs these images too.
///
/// # Errors
/// If the tags of this Kubernetes version are unknown.
pub fn images(kubernetes: &str, repository: &str) -> Result<BTreeMap<String, String>, Failure> {
    let version: Version = kubernetes
        .parse()
        .map_err(|error| Failure::from_error(Exit::Usage, &error))?;
    let tags = version
        .kubeadm_tags()
        .map_err(|error| Failure::from_error(Exit::Usage, &error))?;
    let tag = version.tag();
    let etcd = match OFFICIAL_ETCD {
        (default, newer) if default == tags.etcd => newer,
        _ => tags.etcd,
    };
    let roles = [
        (API_SERVER, tag.as_str()),
        (CONTROLLER_MANAGER, tag.as_str()),
        (SCHEDULER, tag.as_str()),
        ("kube-proxy", tag.as_str()),
        ("etcd", etcd),
        ("coredns", tags.coredns),
        ("pause", tags.pause),
    ];
    let kubernetes = roles.map(|(role, tag)| {
        // kubeadm adds this folder only in its default repository.
        let folder = match (role, repository) {
            ("coredns", REPOSITORY) => "coredns/",
            _ => "",
        };
        let image = canonical(&format!("{repository}/{folder}{role}:{tag}"));
        (role.to_owned(), image)
    });
    // `imageRepository` does not apply to them: copies of Kubernetes' repository lack them.
    let flannel = flannel::IMAGES.map(|(role, image)| (role.to_owned(), image.to_owned()));
    Ok(kubernetes.into_iter().chain(flannel).collect())
}

#[cfg(test)]
mod tests {
    use quorate_base::releases::SUPPORTED;
    use quorate_plan::primitives::version::Version;

    use super::*;

    #[test]
    fn images_have_kubeadms_names() {
        let default = images("1.35.4", REPOSITORY).unwrap();
        assert_eq!(default["kube-proxy"], "registry.k8s.io/kube-proxy:v1.35.4");
        assert_eq!(default["etcd"], "registry.k8s.io/etcd:3.6.6-0");
        assert_eq!(
            default["coredns"],
            "registry.k8s.io/coredns/coredns:v1.13.1"
        );

        let own = images("1.35.4", "mirror:5000/k8s").unwrap();
        assert_eq!(own["coredns"], "mirror:5000/k8s/coredns:v1.13.1");
        assert_eq!(own["pause"], "mirror:5000/k8s/pause:3.10.1");
        assert_eq!(own["flannel"], default["flannel"]);
        assert!(images("1.99.0", REPOSITORY).is_err());
    }

    #[test]
    fn etcd_blocks_no_upgrade_to_the_next_minor_version() {
        let etcd = |minor: u32| {
            let images = images(&format!("1.{minor}.8"), REPOSITORY).unwrap();
            Version::of_image(&images["etcd"]).unwrap()
        };
        for minor in SUPPORTED.skip(1) {
            assert_eq!(etcd(minor - 1).blocks_etcd(etcd(minor)), None, "1.{minor}");
        }
    }
}
