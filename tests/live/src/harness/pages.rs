//! Runs the console blocks of README and guide that need real hosts. Start at [`run`].

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};

use super::{
    blocks::{Block, Shown, blocks, files},
    stage::{Stage, finish, said},
};

/// The repository's root.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// README and every page of the guide, relative to the root.
fn pages() -> Result<Vec<PathBuf>> {
    let mut found = vec![PathBuf::from("README.md")];
    for entry in fs::read_dir(root().join("docs/guide"))? {
        found.push(Path::new("docs/guide").join(entry?.file_name()));
    }
    found.sort();
    Ok(found)
}

/// The blocks that name this scenario, with their pages.
pub fn of(scenario: &str) -> Result<Vec<(PathBuf, Block)>> {
    let mut found = Vec::new();
    for page in pages()? {
        let text = fs::read_to_string(root().join(&page))
            .with_context(|| format!("failed to read {}", page.display()))?;
        let named = blocks(&text)
            .into_iter()
            .filter(|block| block.by == format!("live={scenario}"));
        found.extend(named.map(|block| (page.clone(), block)));
    }
    Ok(found)
}

/// Writes the files that a page of the guide shows for this scenario, with the page's cluster name replaced by this scenario's.
pub fn write_files(page: &str, scenario: &str, name: (&str, &str), directory: &Path) -> Result<()> {
    let text = fs::read_to_string(root().join("docs/guide").join(page))?;
    let shown = files(&text);
    let mut ours = shown
        .iter()
        .filter(|file| file.by == format!("live={scenario}"))
        .peekable();
    anyhow::ensure!(ours.peek().is_some(), "{page} shows no file for {scenario}");
    for file in ours {
        fs::write(
            directory.join(&file.name),
            file.text.replace(name.0, name.1),
        )?;
    }
    Ok(())
}

/// How the commands of a page are adapted to a scenario.
pub struct Reading<'a> {
    /// Replacements in commands and in their expected output.
    pub words: &'a [(&'a str, &'a str)],
    /// The working directory of the commands.
    pub directory: &'a Path,
    /// Called after each command, for what a scenario has to do and a reader does not.
    pub after: &'a dyn Fn(&mut Stage, &str) -> Result<()>,
}

/// A folder with the programs that pages use. Creates it if it is missing.
pub fn programs(stage: &Stage) -> Result<PathBuf> {
    let programs = stage.directory.join("programs");
    if !programs.exists() {
        fs::create_dir(&programs)?;
        symlink(&stage.quorate, programs.join("quorate"))?;
        symlink(stage.bundle.join("bin/kubectl"), programs.join("kubectl"))?;
    }
    Ok(programs)
}

/// Runs every block that names this scenario, in the order of the pages. Stops at the first command that fails, because later ones depend on it.
pub fn run(stage: &mut Stage, scenario: &str, reading: &Reading<'_>) -> Result<()> {
    run_blocks(stage, of(scenario)?, reading)
}

/// Like [`run`], for the one block whose first command begins with these words.
pub fn run_block(
    stage: &mut Stage,
    scenario: &str,
    words: &str,
    reading: &Reading<'_>,
) -> Result<()> {
    let mut blocks = of(scenario)?;
    blocks.retain(|(_, block)| {
        block
            .commands
            .first()
            .is_some_and(|first| first.command.starts_with(words))
    });
    anyhow::ensure!(blocks.len() == 1, "expected one block with `{words}`");
    run_blocks(stage, blocks, reading)
}

fn run_blocks(
    stage: &mut Stage,
    blocks: Vec<(PathBuf, Block)>,
    reading: &Reading<'_>,
) -> Result<()> {
    let programs = programs(stage)?;
    for (page, block) in blocks {
        stage.say(&format!("{}, line {}", page.display(), block.line));
        for shown in &block.commands {
            let shown = replaced(shown, reading.words);
            one(stage, &shown, reading.directory, &programs)?;
            (reading.after)(stage, &shown.command)?;
        }
        stage.read_a_block();
    }
    Ok(())
}

fn replaced(shown: &Shown, words: &[(&str, &str)]) -> Shown {
    let replace = |text: &String| {
        words
            .iter()
            .fold(text.clone(), |text, (was, is)| text.replace(was, is))
    };
    Shown {
        command: replace(&shown.command),
        prints: shown.prints.iter().map(replace).collect(),
    }
}

fn one(stage: &mut Stage, shown: &Shown, directory: &Path, programs: &Path) -> Result<()> {
    let path = std::env::var("PATH").unwrap_or_default();
    let mut shell = Command::new("sh");
    let answers = shown.answers();
    if answers.is_empty() {
        // Both streams combined, as on a terminal, because the output is compared in order.
        shell.args(["-c", &format!("{{ {} ; }} 2>&1", shown.command)]);
    } else {
        // With a terminal, because the command asks for confirmation.
        let typed: String = answers.iter().map(|word| format!("{word}\n")).collect();
        shell.args([
            "-c",
            "printf '%s' \"$1\" | script -qec \"$0\" /dev/null",
            &shown.command,
            &typed,
        ]);
    }
    stage.surroundings(&mut shell);
    shell
        .current_dir(directory)
        .env("PATH", format!("{}:{path}", programs.display()));
    let output = finish(&mut shell)?;
    let text = said(&output).replace('\r', "");
    let good = output.status.success();
    stage.check(&format!("`{}` succeeds", shown.command), good);
    let misses = shown.misses(&text);
    stage.check(
        &format!("`{}` prints what the page says", shown.command),
        misses.is_none(),
    );
    if let Some(line) = misses {
        stage.say(&format!("        not printed: {line}"));
    }
    // Pages are shortened from this text.
    stage.say(&text);
    anyhow::ensure!(good, "`{}` failed ({})", shown.command, output.status);
    Ok(())
}
