//! The parts of an image reference.

/// `registry.k8s.io/etcd:3.6.6-0`, without its digest. Missing parts are empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Image<'a> {
    /// Everything before the name, which kubeadm calls `imageRepository`.
    pub repository: &'a str,
    /// `etcd`.
    pub name: &'a str,
    /// `3.6.6-0`.
    pub tag: &'a str,
}

impl<'a> Image<'a> {
    /// Splits a reference.
    pub fn of(reference: &'a str) -> Self {
        let tagged = reference.split('@').next().unwrap_or(reference);
        let (repository, last) = tagged.rsplit_once('/').unwrap_or(("", tagged));
        let (name, tag) = last.split_once(':').unwrap_or((last, ""));
        Self {
            repository,
            name,
            tag,
        }
    }
}

/// The name under which containerd stores an image that a pod names like this: with a registry, and with either a digest or a tag.
pub fn canonical(reference: &str) -> String {
    let image = Image::of(reference);
    if image.name.is_empty() {
        return reference.to_owned();
    }
    let repository = image.repository;
    let (first, rest) = repository.split_once('/').unwrap_or((repository, ""));
    let is_host = first == "localhost"
        || first.contains(|c: char| matches!(c, '.' | ':') || c.is_ascii_uppercase());
    let (registry, path) = match first {
        "index.docker.io" => ("docker.io", rest),
        _ if is_host => (first, rest),
        _ => ("docker.io", repository),
    };
    let name = match (registry, path) {
        ("docker.io", "") => format!("docker.io/library/{}", image.name),
        (_, "") => format!("{registry}/{}", image.name),
        _ => format!("{registry}/{path}/{}", image.name),
    };
    match (reference.split_once('@'), image.tag) {
        (Some((_, digest)), _) => format!("{name}@{digest}"),
        (None, "") => format!("{name}:latest"),
        (None, tag) => format!("{name}:{tag}"),
    }
}

/// The major and minor version in the tag of an image, if it has them.
pub fn minor_version(reference: &str) -> Option<(u32, u32)> {
    let mut numbers = Image::of(reference).tag.trim_start_matches('v').split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// The image that has `etcdutl` for an official image of etcd that lacks it.
pub fn with_etcdutl(etcd: &str) -> Option<String> {
    let (lacking, later) = crate::releases::ETCDUTL_FROM;
    Some(canonical(&format!(
        "{}{later}",
        etcd.strip_suffix(lacking)?
    )))
}

/// Whether an image only exists in bundles.
pub fn is_bundled(reference: &str) -> bool {
    Image::of(reference).repository == "quorate.local"
}

/// Whether a tag of etcd has the form of Kubernetes' own images, as `3.5.32-0` has. etcd's project writes `v3.5.32`.
pub fn is_kubeadms_etcd_tag(tag: &str) -> bool {
    tag.starts_with('3')
        && tag
            .split_once('-')
            .is_some_and(|(_, revision)| revision.parse::<u32>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_named_as_containerd_stores_them() {
        for (reference, expected) in [
            ("busybox", "docker.io/library/busybox:latest"),
            ("busybox:1.37", "docker.io/library/busybox:1.37"),
            ("busybox@sha256:ab", "docker.io/library/busybox@sha256:ab"),
            ("calico/node:v3", "docker.io/calico/node:v3"),
            ("docker.io/busybox", "docker.io/library/busybox:latest"),
            ("index.docker.io/a:1", "docker.io/library/a:1"),
            ("index.docker.io/a/b:1", "docker.io/a/b:1"),
            ("quay.io/a/b:v1@sha256:ab", "quay.io/a/b@sha256:ab"),
            ("localhost/x", "localhost/x:latest"),
            ("localhost:5000", "docker.io/library/localhost:5000"),
            ("host:5000/x", "host:5000/x:latest"),
            ("Host/x:1", "Host/x:1"),
            ("registry.k8s.io/a/b/c:1", "registry.k8s.io/a/b/c:1"),
            ("", ""),
        ] {
            assert_eq!(canonical(reference), expected);
            assert_eq!(canonical(expected), expected);
        }
    }

    #[test]
    fn ports_and_digests_are_no_tags() {
        for (reference, expected) in [
            (
                "registry.k8s.io/coredns/coredns:v1.13.1",
                ["registry.k8s.io/coredns", "coredns", "v1.13.1"],
            ),
            ("mirror:5000/etcd", ["mirror:5000", "etcd", ""]),
            ("etcd:3.6.6-0@sha256:ab", ["", "etcd", "3.6.6-0"]),
        ] {
            let image = Image::of(reference);
            assert_eq!([image.repository, image.name, image.tag], expected);
        }
    }
}
