//! Reads signed certificates from a folder, and lets every host check its own before any host changes. Start at [`checked`].

use std::{collections::BTreeMap, fs, path::Path};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use quorate_base::escape;
use quorate_plan::{
    NodeName, Refusal,
    control_plane::certificates::{Question, SignedCertificate, signable, stem},
    primitives::text,
};

use crate::{
    cluster::ClusterFile, console::Console, exit::Exit, failure::Failure, reach::Reach, show,
    text_file,
};

/// The extensions that CAs give to certificates. The content decides between PEM and DER.
const EXTENSIONS: [&str; 4] = ["crt", "pem", "cer", "der"];

/// Maximum size of a file, in bytes. A certificate with its CAs has less than 10 KiB.
const BYTES_MAX: u64 = 256 << 10;

/// The certificates in the folder for these nodes, by node and file. Never empty.
///
/// # Errors
/// If a file cannot be read, a host does not respond, or a certificate is missing or rejected.
pub(super) async fn checked(
    folder: &Path,
    cluster: &ClusterFile,
    nodes: Vec<NodeName>,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<BTreeMap<NodeName, BTreeMap<String, SignedCertificate>>, Failure> {
    let shown = folder.display();
    fs::read_dir(folder).map_err(|error| {
        Failure::doing(Exit::Usage, format!("could not read `{shown}`"), &error)
    })?;
    let (mut questions, mut paths) = (Vec::new(), BTreeMap::new());
    for node in nodes {
        let mut signed = BTreeMap::new();
        for (file, ca) in signable() {
            let stem = stem(&node, file, ca);
            let [usual, others @ ..] = EXTENSIONS.map(|end| folder.join(format!("{stem}.{end}")));
            let mut found = others
                .into_iter()
                .chain([usual.clone()])
                .filter(|path| path.exists());
            let path = found.next();
            if let (Some(one), Some(other)) = (&path, found.next()) {
                let (one, other) = (one.display(), other.display());
                let failure = Failure::usage(format!(
                    "`{one}` and `{other}` are both for {file} of {node}"
                ));
                return Err(failure.hint("remove one of them"));
            }
            if let Some(path) = &path {
                signed.insert(file.to_owned(), read(path)?);
            }
            paths.insert((node.clone(), file.to_owned()), path.unwrap_or(usual));
        }
        let question = Question {
            sans: cluster.spec.settings.sans.clone(),
            signed: Some(signed),
            client: None,
        };
        questions.push((node, question));
    }
    let (mut accepted, mut refusals) = (BTreeMap::new(), Vec::new());
    for (node, reply) in super::ask(cluster, questions, console, reach).await? {
        for (file, mut problem) in reply.rejected {
            if let Some(path) = paths.get(&(node.clone(), file.clone())) {
                problem += &format!(" ({})", path.display());
            }
            let node = node.clone();
            refusals.push(Refusal::CertificateRejected {
                node,
                file,
                problem,
            });
        }
        if !reply.expire_earlier.is_empty() {
            let files = escape::text(&Vec::from_iter(reply.expire_earlier).join(", "));
            console.warn(format!(
                "{node}: these expire earlier than the certificates that they replace: {files}"
            ));
        }
        if !reply.accepted.is_empty() {
            accepted.insert(node, reply.accepted);
        }
    }
    if !refusals.is_empty() {
        console.say(show::refusal::all(&refusals, console.paint_err()).trim_end());
        return Err(Failure::silent(Exit::Refused));
    }
    if accepted.is_empty() {
        let failure = Failure::usage(format!("`{shown}` has no certificate for these nodes"));
        return Err(failure.hint("the keys of their CAs are on the hosts: leave out --signed"));
    }
    Ok(accepted)
}

fn read(path: &Path) -> Result<Vec<String>, Failure> {
    // The file may also contain a key, which is not passed on.
    let bytes = zeroize::Zeroizing::new(text_file::bytes(BYTES_MAX, "a certificate", path)?);
    let found = certificates(&bytes);
    if found.is_empty() {
        let failure = Failure::usage(format!("`{}` contains no certificate", path.display()));
        return Err(failure.hint("use PEM or DER; `openssl pkcs7 -print_certs` converts PKCS #7"));
    }
    Ok(found)
}

/// The certificates in a file of PEM or DER, each as DER in base64.
fn certificates(bytes: &[u8]) -> Vec<String> {
    // A sequence with a length of two bytes. No text begins like this.
    if bytes.starts_with(&[0x30, 0x82]) {
        return vec![STANDARD.encode(bytes)];
    }
    // Text around the blocks may have any encoding.
    let text =
        text::decode(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), |(text, _)| text);
    let blocks = text.split("-----BEGIN CERTIFICATE-----").skip(1);
    let bodies = blocks.map(|block| block.split("-----").next().unwrap_or_default());
    bodies
        .map(|body| body.split_whitespace().collect())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_usual_form_has_the_same_certificate() {
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::default()
            .self_signed(&key)
            .unwrap();
        let (pem, der) = (certificate.pem(), STANDARD.encode(certificate.der()));
        let windows = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
        for bytes in [
            certificate.der().to_vec(),
            pem.trim_end().into(),
            windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            windows.into_bytes(),
            [
                b"subject=M\xfcller\n".as_slice(),
                pem.as_bytes(),
                key.serialize_pem().as_bytes(),
            ]
            .concat(),
        ] {
            assert_eq!(certificates(&bytes), [der.as_str()]);
        }
        assert_eq!(certificates(pem.repeat(2).as_bytes()).len(), 2);
        let request = pem.replace("CERTIFICATE", "CERTIFICATE REQUEST");
        assert!(certificates(request.as_bytes()).is_empty());
    }
}
