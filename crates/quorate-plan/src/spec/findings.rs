//! Collects the mistakes that are found while a cluster file is read and checked, so that all of them are reported together.

use std::ops::Range;

use crate::primitives::diagnostic::{Also, Code, Diagnostic, Severity, hide_credentials};

/// Maximum number of reported messages of one severity. Nobody reads more at a time, and each message costs a pass through the text.
const TOLD_MAX: usize = 20;

/// The mistakes found so far in one text.
pub(super) struct Findings<'a> {
    text: &'a str,
    file: &'a str,
    found: Vec<Diagnostic>,
    /// The latest mistake, if it exceeds the maximum and is not reported.
    untold: Option<Diagnostic>,
    errors: usize,
    warnings: usize,
}

impl<'a> Findings<'a> {
    pub(super) fn new(text: &'a str, file: &'a str) -> Self {
        Self {
            text,
            file,
            found: Vec::new(),
            untold: None,
            errors: 0,
            warnings: 0,
        }
    }

    /// Whether so many errors were found that no further one is reported.
    pub(super) fn are_many(&self) -> bool {
        self.errors >= TOLD_MAX
    }

    /// Records that something was not checked because of [`Self::are_many`].
    pub(super) fn leave_the_rest(&mut self) {
        self.errors += 1;
    }

    pub(super) fn text(&self) -> &'a str {
        self.text
    }

    /// Adds a mistake. The caller may add a label, help and notes to the result.
    pub(super) fn report(
        &mut self,
        code: Code,
        span: Range<usize>,
        message: impl Into<String>,
    ) -> &mut Diagnostic {
        let so_far = match code.severity() {
            Severity::Error => &mut self.errors,
            Severity::Warning => &mut self.warnings,
        };
        *so_far += 1;
        if *so_far > TOLD_MAX {
            let untold = Diagnostic::new(code, "", "", 0..0, "");
            return self.untold.insert(untold);
        }
        self.untold = None;
        self.found
            .push(Diagnostic::new(code, self.file, self.text, span, message));
        self.found
            .last_mut()
            .expect("one was pushed the line before")
    }

    pub(super) fn wrong_type(
        &mut self,
        span: Range<usize>,
        expected: &str,
        seen: &str,
    ) -> &mut Diagnostic {
        let diagnostic = self.report(
            Code::WrongType,
            span,
            format!("expected {expected}, found {seen}"),
        );
        diagnostic.label = format!("expected {expected}");
        diagnostic
    }

    /// Reports a key that was already there.
    pub(super) fn twice(&mut self, what: String, first: Range<usize>, again: Range<usize>) {
        let found = self.report(Code::DuplicateKey, again, what);
        found.label = "again here".into();
        found.also.push(Also {
            span: first,
            label: "first here".into(),
        });
    }

    /// Adds help to the mistake that was reported last.
    pub(super) fn help(&mut self, help: &str) {
        if let Some(last) = self.untold.as_mut().or(self.found.last_mut()) {
            last.help.push(help.to_owned());
        }
    }

    /// Returns `value` with the warnings, in the order of the text.
    ///
    /// # Errors
    /// All errors, if there are any.
    pub(super) fn outcome<T>(
        mut self,
        value: Option<T>,
    ) -> Result<(T, Vec<Diagnostic>), Vec<Diagnostic>> {
        hide_credentials(&mut self.found, self.text);
        self.found.sort_by_key(|found| found.span.start);
        let untold = self.errors.saturating_sub(TOLD_MAX);
        let (mut errors, warnings): (Vec<_>, Vec<_>) = self
            .found
            .into_iter()
            .partition(|found| found.severity == Severity::Error);
        match value {
            Some(value) if errors.is_empty() => Ok((value, warnings)),
            _ => {
                if let Some(last) = errors.last_mut().filter(|_| untold > 0) {
                    last.notes.push(
                        "there may be more mistakes: Quorate reports them after you fix these"
                            .into(),
                    );
                }
                Err(errors)
            }
        }
    }
}

/// The word in `words` that `word` was probably meant to be: it only differs in case and hyphens, or by at most two typing errors.
pub(super) fn nearest<'w>(word: &str, words: &[&'w str]) -> Option<&'w str> {
    let plain = |text: &str| -> String {
        text.chars()
            .filter(char::is_ascii_alphanumeric)
            .flat_map(char::to_lowercase)
            .collect()
    };
    // Long words are not compared, because they are no typing errors.
    if word.len() > 40 {
        return None;
    }
    let given = plain(word);
    words
        .iter()
        .map(|known| (strsim::osa_distance(&given, &plain(known)), *known))
        .filter(|(slips, known)| *slips <= 2 && *slips * 2 < known.len())
        .min()
        .map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_meant() {
        let keys = ["controlPlane", "workers", "network", "name", "kubernetes"];
        for (given, meant) in [
            ("controlplane", Some("controlPlane")),
            ("control-plane", Some("controlPlane")),
            ("wrokers", Some("workers")),
            ("networks", Some("network")),
            ("nmae", Some("name")),
            ("k8s", None),
            ("", None),
            ("\u{1f600}", None),
        ] {
            assert_eq!(nearest(given, &keys), meant, "{given}");
        }
    }
}
