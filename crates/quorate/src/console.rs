//! The terminal, which only this module accesses. Data goes to stdout, messages to stderr, and colours are only used on terminals.

use nix::sys::termios::{self, LocalFlags, SetArg, SpecialCharacterIndices};
use std::{
    fmt,
    io::{self, BufRead, IsTerminal as _, Write},
    sync::{Arc, Mutex, PoisonError},
};
use zeroize::Zeroizing;

use crate::{exit::Exit, failure::Failure, interrupts::Interrupts};

/// When to colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum ColourChoice {
    /// On terminals, unless the environment says otherwise (`NO_COLOR`, `CLICOLOR_FORCE`, `TERM=dumb`).
    #[default]
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// Which streams are connected to a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Terminal {
    /// stdin is a terminal, so that a user can type.
    pub stdin: bool,
    /// stdout is a terminal.
    pub stdout: bool,
    /// stderr is a terminal.
    pub stderr: bool,
    /// Width in columns of the terminal at stdout.
    pub columns: Option<usize>,
}

/// A style of text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// For titles and host names.
    Bold,
    /// For less important text.
    Dim,
    /// For success.
    Good,
    /// For warnings.
    Warn,
    /// For errors.
    Bad,
}

impl Style {
    fn code(self) -> &'static str {
        match self {
            Self::Bold => "1",
            Self::Dim => "2",
            Self::Good => "32",
            Self::Warn => "33",
            Self::Bad => "1;31",
        }
    }
}

/// Whether text is coloured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Paint {
    /// Whether to write escape sequences.
    pub colour: bool,
    /// Whether the text goes to a terminal, where no script reads it.
    pub terminal: bool,
}

impl Paint {
    /// Returns `text` in this style.
    pub fn paint(self, style: Style, text: impl fmt::Display) -> String {
        if self.colour {
            format!("\u{1b}[{}m{text}\u{1b}[0m", style.code())
        } else {
            text.to_string()
        }
    }
}

/// The input and output of a command.
pub struct Console {
    out: Box<dyn Write + Send>,
    err: Voice,
    input: Box<dyn BufRead + Send>,
    /// Which streams are connected to a terminal.
    pub terminal: Terminal,
    choice: ColourChoice,
    environment: Environment,
    interrupts: Option<Interrupts>,
    has_confirmed: bool,
}

impl fmt::Debug for Console {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Console")
            .field("terminal", &self.terminal)
            .field("choice", &self.choice)
            .finish_non_exhaustive()
    }
}

/// Environment variables about colours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Environment {
    /// `NO_COLOR` is set and not empty.
    pub no_color: bool,
    /// `CLICOLOR_FORCE` is set and not `0`.
    pub force: bool,
    /// `TERM` is `dumb`.
    pub dumb: bool,
}

impl Environment {
    fn of_process() -> Self {
        let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
        Self {
            no_color: set("NO_COLOR").is_some(),
            force: set("CLICOLOR_FORCE").is_some_and(|value| value != "0"),
            dumb: set("TERM").is_some_and(|value| value == "dumb"),
        }
    }

    fn colour(self, choice: ColourChoice, terminal: bool) -> bool {
        match choice {
            ColourChoice::Always => true,
            ColourChoice::Never => false,
            ColourChoice::Auto if self.no_color => false,
            ColourChoice::Auto if self.force => true,
            ColourChoice::Auto => terminal && !self.dumb,
        }
    }
}

impl Console {
    /// The console of this process.
    pub fn of_process() -> Self {
        Self {
            out: Box::new(io::stdout()),
            err: Voice::of(Box::new(io::stderr())),
            input: Box::new(io::BufReader::new(io::stdin())),
            terminal: Terminal {
                stdin: io::stdin().is_terminal(),
                stdout: io::stdout().is_terminal(),
                stderr: io::stderr().is_terminal(),
                columns: terminal_size::terminal_size_of(io::stdout())
                    .map(|(columns, _)| columns.0.into()),
            },
            choice: ColourChoice::Auto,
            environment: Environment::of_process(),
            interrupts: None,
            has_confirmed: false,
        }
    }

    /// Creates a console from its parts, for scripts and tests.
    pub fn of(
        out: Box<dyn Write + Send>,
        err: Box<dyn Write + Send>,
        input: Box<dyn BufRead + Send>,
        terminal: Terminal,
    ) -> Self {
        Self {
            out,
            err: Voice::of(err),
            input,
            terminal,
            choice: ColourChoice::Never,
            environment: Environment::default(),
            interrupts: None,
            has_confirmed: false,
        }
    }

    /// The handler for Ctrl-C. The first call installs it.
    ///
    /// # Errors
    /// If the signal handler cannot be installed.
    pub fn interrupts(&mut self) -> Result<Interrupts, Failure> {
        match &self.interrupts {
            Some(interrupts) => Ok(interrupts.clone()),
            None => Ok(self.interrupts.insert(Interrupts::listen()?).clone()),
        }
    }

    /// Sets when to use colours.
    pub fn set_colour(&mut self, choice: ColourChoice) {
        self.choice = choice;
    }

    /// The colour setting for text on stdout.
    pub fn paint_out(&self) -> Paint {
        Paint {
            colour: self.environment.colour(self.choice, self.terminal.stdout),
            terminal: self.terminal.stdout,
        }
    }

    /// The colour setting for text on stderr.
    pub fn paint_err(&self) -> Paint {
        Paint {
            colour: self.environment.colour(self.choice, self.terminal.stderr),
            terminal: self.terminal.stderr,
        }
    }

    /// Width in columns of the terminal at stdout. `None`: stdout is no terminal, and lines are not wrapped.
    pub fn columns(&self) -> Option<usize> {
        self.terminal.columns
    }

    /// Whether progress can be updated in place.
    pub fn moves(&self) -> bool {
        self.terminal.stderr && !self.environment.dumb
    }

    /// Writes data to stdout.
    ///
    /// # Errors
    /// If that fails. A closed pipe, for example with `head`, causes no message: the command just ends.
    pub fn data(&mut self, text: &str) -> Result<(), Failure> {
        match self
            .out
            .write_all(text.as_bytes())
            .and_then(|()| self.out.flush())
        {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                Err(Failure::silent(Exit::Done))
            }
            Err(error) => Err(Failure::doing(
                Exit::Unexpected,
                "could not write to stdout",
                &error,
            )),
        }
    }

    /// Writes a line of data to stdout.
    ///
    /// # Errors
    /// Like [`Self::data`].
    pub fn line(&mut self, text: impl fmt::Display) -> Result<(), Failure> {
        self.data(&format!("{text}\n"))
    }

    /// Writes a line to stderr.
    pub fn say(&mut self, text: impl fmt::Display) {
        self.err.say(text);
    }

    /// Writes text to stderr without a line break.
    pub fn ask(&mut self, text: impl fmt::Display) {
        self.err.write(&text.to_string());
    }

    /// A handle that can write messages while the console is borrowed.
    pub fn voice(&self) -> Voice {
        self.err.clone()
    }

    /// Writes a warning to stderr.
    pub fn warn(&mut self, text: impl fmt::Display) {
        let label = self.paint_err().paint(Style::Warn, "warning:");
        self.say(format!("{label} {text}"));
    }

    /// Checks that a later [`Self::confirm`] can succeed, unless `yes` replaces it. So a script without --yes fails immediately, and not after a long
    /// observation.
    ///
    /// # Errors
    /// If stdin is no terminal. `instead` is the command that only shows the plan.
    pub fn can_confirm(&self, yes: bool, verb: &str, instead: &str) -> Result<(), Failure> {
        if yes || self.terminal.stdin {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "{verb} asks for confirmation, and there is no terminal"
        ))
        .hint(format!("use --yes in scripts; `{instead}` shows the plan")))
    }

    /// Asks the user to type a word, and returns whether the answer matches.
    ///
    /// # Errors
    /// If stdin is no terminal. `otherwise` is the hint for the user in that case.
    pub fn confirm(
        &mut self,
        question: &str,
        word: &str,
        otherwise: &str,
    ) -> Result<bool, Failure> {
        if !self.terminal.stdin {
            return Err(
                Failure::usage(format!("{question}? There is no terminal to answer on"))
                    .hint(otherwise),
            );
        }
        self.ask(format!("{question}? Type {word} to continue: "));
        let mut typed = String::new();
        let mut read = || self.input.read_line(&mut typed);
        let answered = match &self.interrupts {
            Some(interrupts) => interrupts.asking(read)?,
            // Without a handler, Ctrl-C ends the process.
            None => read(),
        };
        answered.map_err(|error| {
            Failure::doing(Exit::Unexpected, "could not read the answer", &error)
        })?;
        if !typed.ends_with('\n') {
            self.say("");
        }
        self.has_confirmed = typed.trim() == word;
        Ok(self.has_confirmed)
    }

    /// Whether the user was asked, and has agreed to the last question.
    pub fn has_confirmed(&self) -> bool {
        self.has_confirmed
    }

    /// Asks for a secret, which the terminal does not show.
    ///
    /// # Errors
    /// After Ctrl-C, or if the answer cannot be read.
    pub fn secret(&mut self, prompt: &str) -> Result<Zeroizing<String>, Failure> {
        const CTRL_C: u8 = 3;
        let set = |settings: &termios::Termios| {
            termios::tcsetattr(std::io::stdin(), SetArg::TCSANOW, settings).map_err(|error| {
                Failure::doing(Exit::Unexpected, "could not set up the terminal", &error)
            })
        };
        let before = termios::tcgetattr(std::io::stdin()).ok();
        if let Some(mut hidden) = before.clone() {
            // Ctrl-C ends the line instead of the process, which would leave the terminal without its echo.
            hidden
                .local_flags
                .remove(LocalFlags::ECHO | LocalFlags::ISIG);
            hidden.control_chars[SpecialCharacterIndices::VEOL as usize] = CTRL_C;
            set(&hidden)?;
        }
        self.ask(prompt);
        let (mut typed, mut byte) = (Zeroizing::new(Vec::with_capacity(1024)), [0]);
        while self.input.read_exact(&mut byte).is_ok() && ![b'\n', CTRL_C].contains(&byte[0]) {
            typed.push(byte[0]);
        }
        before.iter().try_for_each(set)?;
        self.say("");
        match byte {
            [b'\n'] => Ok(Zeroizing::new(String::from_utf8_lossy(&typed).into_owned())),
            _ => Err(Failure::silent(Exit::Interrupted)),
        }
    }

    /// Prints the reason why a command failed.
    pub fn failure(&mut self, failure: &Failure) {
        let paint = self.paint_err();
        if !failure.message.is_empty() {
            let label = paint.paint(Style::Bad, "error:");
            self.say(format!("{label} {}", failure.message));
        }
        for cause in &failure.causes {
            self.say(format!(
                "  because: {}",
                cause.replace('\n', "\n           ")
            ));
        }
        for hint in &failure.hints {
            let label = paint.paint(Style::Bold, "hint:");
            self.say(format!("{label} {hint}"));
        }
    }
}

/// Writes messages to stderr, from any thread. Ignores write errors.
#[derive(Clone)]
pub struct Voice {
    err: Arc<Mutex<Box<dyn Write + Send>>>,
}

impl fmt::Debug for Voice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Voice")
    }
}

impl Voice {
    fn of(err: Box<dyn Write + Send>) -> Self {
        Self {
            err: Arc::new(Mutex::new(err)),
        }
    }

    /// Writes a line.
    pub fn say(&self, text: impl fmt::Display) {
        self.write(&format!("{text}\n"));
    }

    fn write(&self, text: &str) {
        let mut err = self.err.lock().unwrap_or_else(PoisonError::into_inner);
        let _nobody_listens = err.write_all(text.as_bytes()).and_then(|()| err.flush());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn when_to_colour() {
        let colour = |no_color, force, dumb, choice, terminal| {
            Environment {
                no_color,
                force,
                dumb,
            }
            .colour(choice, terminal)
        };
        use ColourChoice::{Always, Auto, Never};
        assert!(colour(false, false, false, Auto, true));
        assert!(!colour(false, false, false, Auto, false));
        assert!(!colour(true, true, false, Auto, true), "NO_COLOR wins");
        assert!(colour(false, true, false, Auto, false));
        assert!(!colour(false, false, true, Auto, true));
        assert!(colour(true, false, true, Always, false), "a flag wins");
        assert!(!colour(false, true, false, Never, true));
    }
}
