//! The place of backups in S3 or a compatible storage. It never contains credentials, so it can be part of plans and observations.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// `s3://BUCKET/PREFIX?region=REGION&endpoint=URL`. Only the bucket is required.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct S3Url {
    /// The bucket's name.
    pub bucket: String,
    /// The folder in it, without a slash at either end. It may be empty.
    pub prefix: String,
    /// `None`: AWS's settings name the region.
    pub region: Option<String>,
    /// The server of a compatible storage. `None`: AWS's settings name it.
    pub endpoint: Option<String>,
}

/// Why a text is no [`S3Url`]. It does not quote the text, which may contain a key by mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadS3Url(&'static str);

/// Whether the text has only letters, digits and these characters.
fn is_word(text: &str, more: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|one| one.is_ascii_alphanumeric() || more.contains(one))
}

impl FromStr for S3Url {
    type Err = BadS3Url;

    fn from_str(text: &str) -> Result<Self, BadS3Url> {
        let require = |holds: bool, why| holds.then_some(()).ok_or(BadS3Url(why));
        let rest = match text.trim().split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") => rest,
            _ => return Err(BadS3Url("expected s3://BUCKET/PREFIX")),
        };
        require(
            !rest.contains('@'),
            "credentials do not belong in the URL: they come from a role, a profile or the environment",
        )?;
        let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        require(
            is_word(bucket, "-._") && (3..=255).contains(&bucket.len()),
            "expected a bucket's name after s3://; name another server with ?endpoint=https://HOST",
        )?;
        let folders: Vec<&str> = prefix.split('/').filter(|one| !one.is_empty()).collect();
        require(
            folders
                .iter()
                .all(|one| is_word(one, "-._=+") && !matches!(*one, "." | "..")),
            "the prefix may only contain letters, digits and -._=+/",
        )?;
        let mut url = Self {
            bucket: bucket.to_owned(),
            prefix: folders.join("/"),
            region: None,
            endpoint: None,
        };
        for option in query.split('&').filter(|one| !one.is_empty()) {
            let replaced = match option.split_once('=') {
                Some(("region", region)) => {
                    require(is_word(region, "-_"), "expected a region like eu-central-1")?;
                    url.region.replace(region.to_owned())
                }
                Some(("endpoint", endpoint)) => {
                    let endpoint = endpoint.trim_end_matches('/');
                    require(
                        matches!(endpoint.split_once("://"), Some(("https" | "http", host)) if is_word(host, "-._:[]")),
                        "expected an endpoint like https://storage.example.org:9000, without a path",
                    )?;
                    url.endpoint.replace(endpoint.to_owned())
                }
                _ => return Err(BadS3Url("the only options are region= and endpoint=")),
            };
            require(replaced.is_none(), "an option is given twice")?;
        }
        Ok(url)
    }
}

impl fmt::Display for S3Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}", self.bucket)?;
        if !self.prefix.is_empty() {
            write!(f, "/{}", self.prefix)?;
        }
        let mut separator = '?';
        for (name, value) in [("region", &self.region), ("endpoint", &self.endpoint)] {
            if let Some(value) = value {
                write!(f, "{separator}{name}={value}")?;
                separator = '&';
            }
        }
        Ok(())
    }
}

impl TryFrom<String> for S3Url {
    type Error = BadS3Url;

    fn try_from(text: String) -> Result<Self, BadS3Url> {
        text.parse()
    }
}

impl From<S3Url> for String {
    fn from(url: S3Url) -> Self {
        url.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_forms_of_one_place_are_equal() {
        for (text, same) in [
            ("s3://backups/", "s3://backups"),
            (" S3://my.backups//prod/k8s/?", "s3://my.backups/prod/k8s"),
            (
                "s3://backups/a?endpoint=http://10.0.0.1:9000/&region=auto",
                "s3://backups/a?region=auto&endpoint=http://10.0.0.1:9000",
            ),
        ] {
            let url: S3Url = text.parse().unwrap();
            assert_eq!(url.to_string(), same);
            assert_eq!(same.parse(), Ok(url));
        }
    }

    #[test]
    fn mistakes_are_named_and_not_quoted() {
        for (text, why) in [
            ("backups/hunter2", "expected s3://"),
            ("https://hunter2.example.org/backups", "expected s3://"),
            ("s3://key:hun/ter2@backups", "credentials"),
            ("s3://minio:9000/backups", "?endpoint="),
            ("s3://backups/a/../b", "the prefix"),
            ("s3://backups?secret=hunter2", "the only options"),
            ("s3://backups?region=", "a region"),
            ("s3://backups?region=a&region=b", "twice"),
            ("s3://backups?endpoint=minio:9000", "an endpoint like"),
            ("s3://backups?endpoint=https://minio/a", "without a path"),
        ] {
            let error = text.parse::<S3Url>().unwrap_err().to_string();
            assert!(
                error.contains(why) && !error.contains("hun"),
                "{text}: {error}"
            );
        }
    }
}
