//! The names of refusals, generated from the table in `mod.rs`.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Whether waiting can resolve a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Persistence {
    /// It may resolve at any time: a host or the endpoint did not respond once, etcd's leadership was moving, or a DNS record is still cached.
    Transient,
    /// It may resolve while the cluster settles after a change.
    Settles,
    /// Only a person can remove its cause, which is in the cluster or its file.
    Lasts,
    /// Its cause is another operator, or is in files and programs.
    Permanent,
}

macro_rules! codes {
    (@accepted accepted) => { true };
    (@accepted) => { false };
    (@first $first:literal $($second:literal)?) => { $first };
    ($($(#[$doc:meta])* $Refusal:ident = $name:literal $(as $renamed:literal)? $(, $accepted:ident)?; $persistence:ident {
        $($(#[$field_doc:meta])* $field:ident: $Type:ty,)*
    } => $message:literal $(, $argument:expr)*;)*) => {
        /// A refusal's name, as messages, runbooks and `--accept` use it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
        pub enum RefusalCode {
            $(#[doc = concat!("See [`Refusal::", stringify!($Refusal), "`].")] #[serde(rename = $name)] $Refusal,)*
        }

        impl RefusalCode {
            /// All codes, in the order of this file.
            pub const ALL: &[Self] = &[$(Self::$Refusal,)*];

            /// The name that people read.
            pub fn name(self) -> &'static str {
                match self { $(Self::$Refusal => codes!(@first $($renamed)? $name),)* }
            }

            /// The name in JSON. It stays when a refusal is renamed, because scripts compare it.
            pub fn json_name(self) -> &'static str {
                match self { $(Self::$Refusal => $name,)* }
            }

            /// Its runbook in `docs/runbooks`: the meaning, what to check, what to do, and what to avoid.
            pub fn runbook(self) -> &'static str {
                match self { $(Self::$Refusal => include_str!(concat!("../../../../docs/runbooks/", codes!(@first $($renamed)? $name), ".md")),)* }
            }

            /// Whether waiting can resolve it.
            pub fn persistence(self) -> Persistence {
                match self { $(Self::$Refusal => Persistence::$persistence,)* }
            }

            /// Whether an operator can accept it by name, for one node.
            pub fn acceptable(self) -> bool {
                match self { $(Self::$Refusal => codes!(@accepted $($accepted)?),)* }
            }
        }
    };
}

refusal_table!(codes);

impl RefusalCode {
    /// The code with that name, which may be the one in JSON.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|code| code.name() == name || code.json_name() == name)
    }
}

impl fmt::Display for RefusalCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
