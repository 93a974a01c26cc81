//! Reads the files with the monitor's URLs. No message quotes their content. Start at [`read`].

use std::path::Path;

use quorate_plan::spec::monitoring::{AlertUrls, Monitoring};

use crate::{cluster::beside, failure::Failure, text_file};

/// Maximum size of such a file, in bytes.
const BYTES_MAX: u64 = 64 << 10;

/// The first of the files that this machine lacks. Not every operator has them, and commands have to work in a disaster.
pub fn missing<'a>(cluster_file: &Path, settings: &'a Monitoring) -> Option<&'a String> {
    settings
        .files()
        .find(|name| matches!(beside(cluster_file, name).try_exists(), Ok(false)))
}

/// The URLs. `None`: the cluster file names none, or one of their files is [`missing`].
///
/// # Errors
/// If a file cannot be read, or has not exactly one URL.
pub fn read(cluster_file: &Path, settings: &Monitoring) -> Result<Option<AlertUrls>, Failure> {
    if settings.files().next().is_none() || missing(cluster_file, settings).is_some() {
        return Ok(None);
    }
    let of = |what: &str, name: &String| {
        let path = beside(cluster_file, name);
        let text = text_file::read_up_to(BYTES_MAX, &format!("the URL of the {what}"), &path)?;
        url_in(&text).map_err(|why| {
            Failure::usage(format!(
                "the file with the URL of the {what}, `{}`, {why}",
                path.display()
            ))
            .hint("save one line that begins with `https://` or `http://`")
        })
    };
    Ok(Some(AlertUrls {
        heartbeat: settings
            .heartbeat_file
            .as_ref()
            .map(|name| of("heartbeat", name))
            .transpose()?,
        webhook: settings
            .webhook_file
            .as_ref()
            .map(|name| of("webhook", name))
            .transpose()?,
    }))
}

fn url_in(text: &str) -> Result<String, &'static str> {
    let lines = text
        .split(['\n', '\r'])
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let line = match Vec::from_iter(lines)[..] {
        [] => return Err("is empty"),
        [line] => line.trim_matches(['"', '\'', '<', '>']),
        [_, _, ..] => return Err("has several lines"),
    };
    // No server gets the fragment.
    let line = line.split('#').next().unwrap_or_default();
    let (scheme, rest) = line.split_once("://").ok_or("has no URL")?;
    let scheme = scheme.to_ascii_lowercase();
    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    let host = authority.rsplit('@').next().unwrap_or_default();
    let port = host
        .rsplit_once(':')
        .map(|(_, port)| port)
        .filter(|port| !port.ends_with(']'));
    if !["http", "https"].contains(&scheme.as_str())
        || host.is_empty()
        || port.is_some_and(|port| port.parse::<u16>().is_err())
    {
        return Err("has no URL of HTTP or HTTPS");
    }
    match rest.bytes().all(|byte| byte.is_ascii_graphic()) {
        true => Ok(format!("{scheme}://{rest}")),
        false => Err("has a space or another character that a URL needs percent-encoded"),
    }
}

#[cfg(test)]
mod tests {
    use super::url_in;

    #[test]
    fn usual_spellings_give_the_same_url() {
        for text in [
            "https://example.org/A",
            "# ours\n\n  HTTPS://example.org/A \r",
            "\"https://example.org/A\"\n",
            "<https://example.org/A#b>",
        ] {
            assert_eq!(
                url_in(text).as_deref(),
                Ok("https://example.org/A"),
                "{text}"
            );
        }
        assert!(url_in("http://a:b@[::1]/").is_ok());
        for text in [
            "",
            "example.org",
            "URL=https://example.org",
            "https:///a",
            "https://a:b/c@d",
            "https://a/b c",
            "https://a\nhttps://b",
        ] {
            assert!(url_in(text).is_err(), "{text}");
        }
    }
}
