//! The settings from environment and profile. AWS's own code reads both, but ignores an unreadable file or a missing profile, and continues with
//! other credentials. Here both are errors. Start at [`Settings::read`].

use std::borrow::Cow;
use std::collections::HashMap;
use std::io;
use std::path::PathBuf;

use aws_config::profile::{Profile, ProfileFileLoadError, ProfileSet, load};
use aws_runtime::env_config::EnvConfigValue;
use aws_runtime::env_config::file::{EnvConfigFileKind, EnvConfigFiles};
use aws_types::os_shim_internal::{Env, Fs};
use quorate_base::escape;

use crate::error::causes;
use crate::names::{decode, encode, encode_file};

/// The longest chain of profiles that refer to each other with `source_profile`.
const SOURCES_MAX: usize = 8;

/// Why profiles cannot be read. The message never contains the content of a file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProfileError {
    /// A file cannot be read, or a configured file does not exist.
    #[error("cannot read {path}{}", if named.is_empty() { String::new() } else { format!(" (named by {named})") })]
    Read {
        /// The file.
        path: PathBuf,
        /// The environment variable with its path, if one is set.
        named: &'static str,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// AWS's tools do not accept a line. The message has the line number but not the line, which may contain a key.
    #[error("{path} is not a valid AWS profile file: {}", causes(source))]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The line number, and the error.
        source: ProfileFileLoadError,
    },
    /// Two variables name different profiles. AWS's programs do not agree on which one counts.
    #[error(
        "AWS_PROFILE names the profile `{}` and AWS_DEFAULT_PROFILE `{}`\nhint: unset one of them; AWS's programs differ in which one they use",
        escape::value(one, 80),
        escape::value(other, 80)
    )]
    Two {
        /// The value of `AWS_PROFILE`.
        one: String,
        /// The value of `AWS_DEFAULT_PROFILE`.
        other: String,
    },
    /// Neither file has the requested profile.
    #[error(
        "profile `{name}` (named by {named}) is not in {paths}; there {known}\nhint: `aws configure list-profiles` shows them"
    )]
    Unknown {
        /// The profile.
        name: String,
        /// Where the name comes from.
        named: &'static str,
        /// The paths of both files.
        paths: String,
        /// The existing profiles.
        known: String,
    },
}

/// Returns an environment variable. An empty one counts as not set.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The environment, and one profile from the files of AWS's tools.
pub(crate) struct Settings {
    env: Env,
    /// The content of both files, with names encoded by [`encode_file`].
    pub(crate) files: EnvConfigFiles,
    /// The paths of the files, for messages.
    pub(crate) paths: String,
    profiles: ProfileSet,
}

impl Settings {
    /// Reads both files. The profile is `asked`, or the one in `AWS_PROFILE`, or in the older `AWS_DEFAULT_PROFILE`, or `default`.
    pub(crate) async fn read(asked: Option<&str>) -> Result<Settings, ProfileError> {
        if let (None, Some(one), Some(other)) = (
            asked,
            variable("AWS_PROFILE"),
            variable("AWS_DEFAULT_PROFILE"),
        ) && one != other
        {
            return Err(ProfileError::Two { one, other });
        }
        let of_environment = || {
            ["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]
                .into_iter()
                .find_map(|name| Some((variable(name)?, name)))
        };
        let (name, named) = asked
            .map(|name| (name.to_owned(), "the caller"))
            .or_else(of_environment)
            .unwrap_or_else(|| ("default".to_owned(), ""));
        let set = std::env::vars_os().filter_map(|(name, value)| {
            let set = (name.into_string().ok()?, value.into_string().ok()?);
            (set.0.starts_with("AWS_") && !set.1.is_empty()).then_some(set)
        });
        let (env, fs) = (Env::from(set.collect::<HashMap<_, _>>()), Fs::real());
        let (mut files, mut paths) = (EnvConfigFiles::builder(), Vec::new());
        for (kind, variable, default) in [
            (
                EnvConfigFileKind::Config,
                "AWS_CONFIG_FILE",
                "~/.aws/config",
            ),
            (
                EnvConfigFileKind::Credentials,
                "AWS_SHARED_CREDENTIALS_FILE",
                "~/.aws/credentials",
            ),
        ] {
            let (path, text) = file(variable, default)?;
            paths.push(path.display().to_string());
            let text = encode_file(&text, matches!(kind, EnvConfigFileKind::Credentials));
            let alone = EnvConfigFiles::builder().with_contents(kind, &text).build();
            if let Err(source) = load(&fs, &env, &alone, None).await {
                return Err(ProfileError::Syntax { path, source });
            }
            files = files.with_contents(kind, text);
        }
        let (files, paths) = (files.build(), paths.join(" and "));
        let encoded = encode(&name);
        let profiles = load(&fs, &env, &files, Some(encoded.clone().into()))
            .await
            .map_err(|source| ProfileError::Syntax {
                path: paths.clone().into(),
                source,
            })?;
        if !named.is_empty() && profiles.get_profile(&encoded).is_none() {
            let mut known: Vec<_> = profiles.profiles().map(decode).collect();
            known.sort_unstable();
            return Err(ProfileError::Unknown {
                name: escape::value(&name, 100),
                named,
                paths,
                known: match known.is_empty() {
                    true => "are no profiles".to_owned(),
                    false => format!("are {}", escape::value(&known.join(", "), 300)),
                },
            });
        }
        Ok(Settings {
            env,
            files,
            paths,
            profiles,
        })
    }

    /// Creates settings from environment variables only.
    #[cfg(test)]
    pub(crate) fn of(variables: &[(&str, &str)]) -> Settings {
        Settings {
            env: Env::from_slice(variables),
            files: EnvConfigFiles::default(),
            paths: String::new(),
            profiles: ProfileSet::default(),
        }
    }

    /// The name of the profile. Only `default` may be missing in the files.
    pub(crate) fn profile(&self) -> Cow<'_, str> {
        decode(self.profiles.selected_profile())
    }

    /// The encoded name, as in [`Settings::files`].
    pub(crate) fn encoded_profile(&self) -> &str {
        self.profiles.selected_profile()
    }

    /// Returns a setting from the environment or the profile. With a `service`, its own setting takes precedence: `AWS_ENDPOINT_URL_EC2`, or `ec2` in
    /// the profile's `services` section.
    pub(crate) fn get(&self, variable: &str, key: &str, service: Option<&str>) -> Option<String> {
        let mut setting = EnvConfigValue::new().env(variable).profile(key);
        if let Some(service) = service {
            setting = setting.service_id(service);
        }
        let (value, _) = setting.load(&self.env, Some(&self.profiles))?;
        Some(value.into_owned())
    }

    /// The profile, then the one in its `source_profile`, and so on.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &Profile> {
        let profile = |name: &str| self.profiles.get_profile(name);
        let source = move |from: &&Profile| profile(from.get("source_profile")?);
        std::iter::successors(profile(self.encoded_profile()), source).take(SOURCES_MAX)
    }
}

/// Reads a profile file. The default one may be missing.
fn file(named: &'static str, default: &str) -> Result<(PathBuf, String), ProfileError> {
    let (text, named) = match variable(named) {
        Some(text) => (text, named),
        None => (default.to_owned(), ""),
    };
    let path = home_path(&text);
    // Without a home directory there is no default file. `~` must not be taken as a directory in the working directory.
    let read = match path.starts_with("~") {
        true => Err(io::ErrorKind::NotFound.into()),
        false => std::fs::read_to_string(&path),
    };
    match read {
        // Editors on Windows write a byte order mark before the first section.
        Ok(text) => Ok((path, text.trim_start_matches('\u{feff}').to_owned())),
        Err(source) if source.kind() == io::ErrorKind::NotFound && named.is_empty() => {
            Ok((path, String::new()))
        }
        Err(source) => Err(ProfileError::Read {
            path,
            named,
            source,
        }),
    }
}

/// Converts text to a path, and replaces `~/` with the home directory.
pub(crate) fn home_path(text: &str) -> PathBuf {
    match (text.strip_prefix("~/"), variable("HOME")) {
        (Some(rest), Some(home)) => PathBuf::from(home).join(rest),
        _ => PathBuf::from(text),
    }
}
