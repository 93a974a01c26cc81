//! Downloads the programs of a Kubernetes release, so that a build need not compile them. Start at [`fetch_programs`].

use std::{fs, path::Path, time::Instant};

use ::http::header::HeaderMap;

use quorate_base::version::Version;

use super::{
    CHECKSUM_BYTES_MAX, FetchError, checksum,
    http::{Client, Expected, Url},
};
use crate::{
    arch::Arch,
    component::components,
    digest::hash_file,
    folder::at,
    progress::{Outcome, Progress},
};

/// The component whose programs these are.
pub const KUBERNETES: &str = "kubernetes";

/// Downloads them from a server with the layout of the official release into a folder, and verifies each with the `.sha256` file beside it. The
/// next call continues an interrupted one.
///
/// # Errors
/// See [`FetchError`].
pub async fn fetch_programs(
    mirror: &str,
    kubernetes: Version,
    arch: Arch,
    folder: &Path,
    progress: &mut dyn FnMut(Progress),
) -> Result<(), FetchError> {
    let (mirror, client, headers) = (Url::parse(mirror)?, Client::new(None), HeaderMap::new());
    let components = components(kubernetes, kubernetes.kubeadm_tags()?);
    let own = components.iter().filter(|one| one.name == KUBERNETES);
    let names: Vec<&str> = own
        .flat_map(|one| &one.programs)
        .map(|one| one.name)
        .collect();
    fs::create_dir_all(folder).map_err(at("create", folder))?;
    for (number, name) in (1..).zip(&names) {
        let (file, name, of, began) = (
            folder.join(name),
            (*name).to_owned(),
            names.len(),
            Instant::now(),
        );
        progress(Progress::Started {
            name: name.clone(),
            number,
            of,
        });
        let path = format!(
            "{}/release/{}/bin/linux/{arch}/{name}",
            mirror.path(),
            kubernetes.tag()
        );
        let beside = mirror.with_path(&format!("{path}.sha256"))?;
        let (_, bytes) = client.bytes(&beside, &headers, CHECKSUM_BYTES_MAX).await?;
        let sha256 = checksum(&beside, &bytes)?;
        let (content, outcome) = match hash_file(&file, &mut |_| {}) {
            Ok(content) if content.sha256 == sha256 => (content, Outcome::Unchanged),
            _ => {
                let mut seen = |done, total| {
                    progress(Progress::Advanced {
                        name: name.clone(),
                        done,
                        total,
                    })
                };
                let (url, expected) = (mirror.with_path(&path)?, Expected { sha256, size: None });
                (
                    client
                        .file(&url, &headers, &file, expected, &mut seen)
                        .await?,
                    Outcome::Fetched,
                )
            }
        };
        progress(Progress::Finished {
            name,
            number,
            of,
            outcome,
            elapsed: began.elapsed(),
            bytes: content.size,
        });
    }
    Ok(())
}
