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

/// The major and minor version in the tag of an image, if it has them.
pub fn minor_version(reference: &str) -> Option<(u32, u32)> {
    let mut numbers = Image::of(reference).tag.trim_start_matches('v').split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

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
