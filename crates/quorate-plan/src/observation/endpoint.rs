//! The endpoint, as hosts see it.

use std::{collections::BTreeSet, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::Readyz;
use crate::primitives::seen::{Missing, Seen};

/// The endpoint as one host sees it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EndpointView {
    /// The addresses that the name resolves to. Empty: it does not resolve.
    pub resolves: BTreeSet<IpAddr>,
    /// What responds there.
    pub answer: EndpointAnswer,
    /// No API server has responded in time, but the address accepts connections.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_connects: bool,
    /// Lines of `/etc/hosts` with an address for the name, without those that Quorate manages.
    #[serde(default = "HostsLine::not_recorded")]
    pub hosts_lines: Seen<BTreeSet<HostsLine>>,
}

/// A line of `/etc/hosts` with an address for a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HostsLine {
    /// The number of the line, from 1.
    pub number: u32,
    /// The address.
    pub address: IpAddr,
}

impl HostsLine {
    /// For records that were written before hosts reported this.
    fn not_recorded() -> Seen<BTreeSet<Self>> {
        Seen::Unknown(Missing::not_looked("lines of /etc/hosts"))
    }
}

/// What responds at the endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum EndpointAnswer {
    /// Nothing responds, or something that the cluster's CA does not verify.
    Nobody,
    /// Something accepts connections. The host has no CA yet, so it cannot verify whether this is an API server.
    #[serde(rename = "somebody")]
    Unverified,
    /// An API server of this cluster responds, with this answer to `/readyz`.
    Apiserver(Readyz),
}
