//! Why a bundle could not be fetched.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use http::StatusCode;
use quorate_base::version::UnknownMinor;
use quorate_http::HttpError;
use thiserror::Error;

use super::http::Url;
use crate::digest::Sha256;
use crate::folder::FolderError;

/// Why a bundle could not be fetched. Control characters in text from a server are escaped.
#[derive(Debug, Error)]
pub enum FetchError {
    /// The minor version is not supported.
    #[error(transparent)]
    Minor(#[from] UnknownMinor),
    /// The text is not a valid URL.
    #[error("expected an address like https://mirror.example/path, got {0:?}")]
    Url(String),
    /// The CA file cannot be used.
    #[error("cannot use {path} as a list of certificate authorities: {why}")]
    Ca {
        /// The file.
        path: PathBuf,
        /// The error.
        why: String,
    },
    /// No CA file was found on this machine.
    #[error(
        "no list of certificate authorities found on this machine\nhint: name one with --ca FILE, or install the package ca-certificates"
    )]
    NoCa,
    /// The connection failed.
    #[error("cannot connect to {url}")]
    Connect {
        /// The URL.
        url: String,
        /// The cause.
        #[source]
        err: io::Error,
    },
    /// The HTTP exchange failed.
    #[error("the request to {url} failed")]
    Exchange {
        /// The URL.
        url: String,
        /// The cause.
        #[source]
        err: hyper::Error,
    },
    /// The server sent no data for too long.
    #[error("{url} sent nothing for {after:?}\nhint: run the same command again to continue")]
    Stalled {
        /// The URL.
        url: String,
        /// How long the client waited.
        after: Duration,
    },
    /// The server returned an error status.
    #[error("{url} answered {status}{hint}", hint = status_hint(.status))]
    Status {
        /// The URL.
        url: String,
        /// The status.
        status: StatusCode,
    },
    /// Too many redirects, or a redirect to a location that is not allowed.
    #[error("{url} redirects {why}")]
    Redirect {
        /// The URL.
        url: String,
        /// What is wrong with the redirect.
        why: &'static str,
    },
    /// The connection closed before the end of the body.
    #[error(
        "{url} ended after {found} of {expected} bytes\nhint: run the same command again to continue"
    )]
    Truncated {
        /// The URL.
        url: String,
        /// The announced size, in bytes.
        expected: u64,
        /// The number of received bytes.
        found: u64,
    },
    /// The body exceeds the size limit.
    #[error("{url} sent more than {limit} bytes")]
    TooLong {
        /// The URL.
        url: String,
        /// The limit, in bytes.
        limit: u64,
    },
    /// The content does not match its digest.
    #[error(
        "{url} has sha256 {found}, expected {expected}: the content was changed or damaged; the download was discarded"
    )]
    Digest {
        /// The URL.
        url: String,
        /// The expected digest.
        expected: Sha256,
        /// The digest of the received content.
        found: Sha256,
    },
    /// The checksum file of a program does not contain a digest.
    #[error("expected a SHA-256 digest in {url}, found {found:?}")]
    ChecksumFile {
        /// The URL.
        url: String,
        /// The first characters of the received content.
        found: String,
    },
    /// The response of a registry is not a usable image.
    #[error("{url} is not a usable image: {why}")]
    Image {
        /// The URL.
        url: String,
        /// The error.
        why: String,
    },
    /// The registry requires a login.
    #[error("{url} requires a login and does not allow anonymous access")]
    Login {
        /// The URL.
        url: String,
    },
    /// A file could not be read or written.
    #[error(transparent)]
    Folder(#[from] FolderError),
}

impl FetchError {
    /// Whether the server, or a proxy in front of it, did not deliver. Wrong content is another matter.
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::NoCa
                | Self::Connect { .. }
                | Self::Exchange { .. }
                | Self::Stalled { .. }
                | Self::Status { .. }
        )
    }

    /// Adds the whole URL to an error of the HTTP client.
    pub(super) fn of_http(url: &Url, error: HttpError) -> Self {
        let url = url.to_string();
        match error {
            HttpError::Unreachable { source: err, .. } | HttpError::Tls { source: err, .. } => {
                Self::Connect { url, err }
            }
            HttpError::Broken { source: err, .. } => Self::Exchange { url, err },
            HttpError::NoAuthorities { .. } => Self::NoCa,
            HttpError::Authorities { path, why, .. } => Self::Ca { path, why },
            other => Self::Connect {
                url,
                err: io::Error::other(other),
            },
        }
    }

    /// Whether the server reported that the file does not exist.
    pub(super) fn is_absent(&self) -> bool {
        matches!(self, Self::Status { status, .. } if matches!(*status, StatusCode::NOT_FOUND | StatusCode::GONE))
    }
}

fn status_hint(status: &StatusCode) -> &'static str {
    match *status {
        StatusCode::NOT_FOUND => {
            "\nhint: check that the mirror has this version and follows the layout in docs/reference/bundle.md"
        }
        _ => "",
    }
}
