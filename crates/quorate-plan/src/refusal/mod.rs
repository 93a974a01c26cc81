//! Refusals: what Quorate will not do, with numbers and the next command. All of them are in the table in [`crate::refusal_table`]. An operator can never accept a loss of
//! quorum.

mod text;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};

pub use crate::refusal_table::code::RefusalCode;
use crate::{
    Acceptance, MemberId, NodeName,
    derived::{bypass::Bypass, dry_run::ManifestDifference, health::Accounts},
    intent::claim::Fence,
    observation::{ConnectedClient, Stored},
    primitives::{seen::Missing, version::Version},
    refusal_table::code::Persistence,
    step::PlanChange,
};
use text::{REPAIR, clients, joined, lines, list, target_cause, unavailable, whose_alarm};

macro_rules! refusals {
    (@accepted accepted) => { true };
    (@accepted) => { false };
    ($($(#[$doc:meta])* $Refusal:ident = $name:literal $(as $renamed:literal)? $(, $accepted:ident)?; $persistence:ident {
        $($(#[$field_doc:meta])* $field:ident: $Type:ty,)*
    } => $message:literal $(, $argument:expr)*;)*) => {
        /// Why Quorate does not do something.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(tag = "code")]
        pub enum Refusal {
            $($(#[$doc])* #[serde(rename = $name)] $Refusal { $($(#[$field_doc])* $field: $Type,)* },)*
        }

        impl Refusal {
            /// Its name.
            pub fn code(&self) -> RefusalCode {
                match self { $(Self::$Refusal { .. } => RefusalCode::$Refusal,)* }
            }

            /// The node for which an operator can accept it by name. `None`: it cannot be accepted.
            pub fn acceptable_for(&self) -> Option<&NodeName> {
                $($(if let (Self::$Refusal { node, .. }, true) = (self, refusals!(@accepted $accepted)) {
                    return Some(node);
                })?)*
                None
            }
        }

        impl fmt::Display for Refusal {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(
                        #[allow(unused_variables, reason = "not every message has all of the data")]
                        Self::$Refusal { $($field,)* } => write!(f, $message $(, $argument)*),
                    )*
                }
            }
        }
    };
}

refusal_table!(refusals);

impl Refusal {
    /// Whether it may resolve without any change.
    pub fn is_transient(&self) -> bool {
        self.code().persistence() == Persistence::Transient
    }

    /// Whether it only ends when a person changes the cluster or its file.
    pub fn is_lasting(&self) -> bool {
        self.code().persistence() == Persistence::Lasts
    }

    /// Whether waiting cannot resolve it.
    pub fn is_permanent(&self) -> bool {
        self.code().persistence() == Persistence::Permanent
    }

    /// Whether an operator accepted this refusal by name, for exactly the node that it is about.
    pub fn accepted(&self, accepted: &BTreeSet<Acceptance>) -> bool {
        self.acceptable_for().is_some_and(|node| {
            accepted.contains(&Acceptance {
                risk: self.code(),
                node: node.clone(),
            })
        })
    }
}

impl From<Missing> for Refusal {
    fn from(missing: Missing) -> Self {
        Self::Missing { missing }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losing_quorum_is_never_accepted() {
        for code in [
            RefusalCode::WouldLoseQuorum,
            RefusalCode::Missing,
            RefusalCode::LockLost,
            RefusalCode::DataLost,
            RefusalCode::HostNotEmpty,
            RefusalCode::MayStillRun,
            RefusalCode::EvenVoters,
            RefusalCode::NoSuccessor,
            RefusalCode::StillMember,
        ] {
            assert!(!code.acceptable(), "{code}");
        }
    }

    #[test]
    fn names_are_what_serde_writes() {
        for code in RefusalCode::ALL {
            assert_eq!(serde_json::to_value(code).unwrap(), code.json_name());
            assert_eq!(RefusalCode::parse(code.json_name()), Some(*code));
            assert_eq!(RefusalCode::parse(code.name()), Some(*code));
        }
    }

    /// Operators and playbooks look a refusal up by the `code` in its data.
    #[test]
    fn a_refusal_is_written_with_the_name_of_its_code() {
        for code in RefusalCode::ALL {
            let bare = serde_json::json!({ "code": code.json_name() });
            let read = serde_json::from_value::<Refusal>(bare).map_err(|error| error.to_string());
            assert!(
                read.is_err_and(|error| error.contains("missing field")),
                "{code}"
            );
        }
    }
}
