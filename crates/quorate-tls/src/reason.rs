//! Classifies failed handshakes.

use std::{fmt, io};

/// The TLS error in the error of a stream. `None`: the connection itself has failed.
pub fn cause(err: &io::Error) -> Option<&rustls::Error> {
    err.get_ref()?.downcast_ref()
}

/// Why a TLS handshake failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum TlsReason {
    /// The certificate does not chain to a trusted CA.
    UnknownIssuer,
    /// The certificate is valid for other names only.
    WrongName,
    /// The certificate has expired.
    Expired,
    /// The certificate is not valid yet. Check the clocks.
    NotYetValid,
    /// The server refused the client with an alert.
    Alert,
    /// The peer does not speak TLS.
    NotTls,
    /// The connection closed during the handshake.
    Ended,
    /// Any other error. The source has the details.
    Other,
}

impl fmt::Display for TlsReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TlsReason::UnknownIssuer => "its certificate was not issued by the expected authority",
            TlsReason::WrongName => "its certificate is for other names",
            TlsReason::Expired => "its certificate has expired",
            TlsReason::NotYetValid => "its certificate is not valid yet",
            TlsReason::Alert => "it refused the handshake",
            TlsReason::NotTls => "it does not speak TLS",
            TlsReason::Ended => "it closed the connection during the handshake",
            TlsReason::Other => "the handshake failed",
        })
    }
}

impl TlsReason {
    /// Classifies the error of a handshake.
    pub fn of(err: &io::Error) -> TlsReason {
        use rustls::{CertificateError as C, Error as E};
        match cause(err) {
            Some(E::InvalidCertificate(c)) => match c {
                C::UnknownIssuer | C::BadSignature => TlsReason::UnknownIssuer,
                C::NotValidForName | C::NotValidForNameContext { .. } => TlsReason::WrongName,
                C::Expired | C::ExpiredContext { .. } => TlsReason::Expired,
                C::NotValidYet | C::NotValidYetContext { .. } => TlsReason::NotYetValid,
                _ => TlsReason::Other,
            },
            Some(E::AlertReceived(_)) => TlsReason::Alert,
            Some(E::InvalidMessage(_)) => TlsReason::NotTls,
            Some(_) => TlsReason::Other,
            None => TlsReason::Ended,
        }
    }
}
