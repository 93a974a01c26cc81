//! Why a command failed: a message, its causes, and hints for the next step.

use std::error::Error;

use quorate_exec::JournalError;
use quorate_infra::terraform_cli;

use crate::exit::Exit;

/// Why a command failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The exit code.
    pub exit: Exit,
    /// The message. Empty: everything has already been printed.
    pub message: String,
    /// The causes, starting with the direct one.
    pub causes: Vec<String>,
    /// What the user can do next.
    pub hints: Vec<String>,
}

impl Failure {
    /// Creates a failure without a cause.
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        let (message, hints) = split_hints(&message.into());
        Self {
            exit,
            message,
            causes: Vec::new(),
            hints,
        }
    }

    /// Creates a failure for an invalid argument or input.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// Something needs the parts that only a build for Linux has.
    pub fn needs_linux(what: &str) -> Self {
        Self::usage(format!(
            "{what} needs Linux, and this build of Quorate only manages other hosts"
        ))
        .hint("run it with Quorate for Linux, on a server or in a virtual machine")
    }

    /// # Errors
    /// [`Self::needs_linux`], in a build without these parts.
    pub fn unless_linux(what: &str) -> Result<(), Self> {
        match cfg!(linux) {
            true => Ok(()),
            false => Err(Self::needs_linux(what)),
        }
    }

    /// Creates a failure without a message, because everything has already been printed.
    pub fn silent(exit: Exit) -> Self {
        Self::new(exit, "")
    }

    /// Creates a failure from an error and its sources.
    pub fn from_error(exit: Exit, error: &(dyn Error + 'static)) -> Self {
        let mut failure = Self::new(exit, error.to_string());
        failure.add_chain(error.source());
        failure
    }

    /// Creates a failure with the failed operation as the message, and `error` as its cause.
    pub fn doing(exit: Exit, doing: impl Into<String>, error: &(dyn Error + 'static)) -> Self {
        let mut failure = Self::new(exit, doing);
        failure.add_chain(Some(error));
        failure
    }

    /// Adds a cause.
    #[must_use]
    pub fn because(mut self, cause: impl Into<String>) -> Self {
        self.causes.push(cause.into());
        self
    }

    /// Adds a hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hints.push(hint.into());
        self
    }

    fn add_chain(&mut self, mut source: Option<&(dyn Error + 'static)>) {
        while let Some(error) = source {
            let (cause, hints) = split_hints(&error.to_string());
            self.causes.push(cause);
            self.hints.extend(hints);
            source = error.source();
        }
    }
}

impl From<JournalError> for Failure {
    fn from(error: JournalError) -> Self {
        Self::from_error(Exit::Unexpected, &error)
    }
}

impl From<terraform_cli::Error> for Failure {
    fn from(error: terraform_cli::Error) -> Self {
        let exit = match error.is_timeout() {
            true => Exit::Unknown,
            false => Exit::Usage,
        };
        Self::from_error(exit, &error)
    }
}

/// Separates the hints from a message. Libraries add them as lines that start with `hint:`, and they are printed last, after the causes.
fn split_hints(message: &str) -> (String, Vec<String>) {
    let mut lines = Vec::new();
    let mut hints = Vec::new();
    for line in message.lines() {
        match line.strip_prefix("hint: ") {
            Some(hint) => hints.push(hint.to_owned()),
            None => lines.push(line),
        }
    }
    (lines.join("\n"), hints)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("no bundle at x\nhint: build one")]
    struct Outer(#[source] std::io::Error);

    #[test]
    fn hints_come_last_and_causes_in_order() {
        let outer = Outer(std::io::Error::other("disk"));
        let failure = Failure::doing(Exit::Usage, "cannot plan", &outer).hint("look");
        assert_eq!(failure.message, "cannot plan");
        assert_eq!(failure.causes, ["no bundle at x", "disk"]);
        assert_eq!(failure.hints, ["build one", "look"]);
    }
}
