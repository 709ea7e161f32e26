//! Extracts shell commands from the documentation, so that tests run what readers type.
//!
//! In an `sh` block every line is a command. In a `console` block commands follow a prompt, `$` or
//! `HOST$`, and the other lines are their output. Backslashes and here-documents continue a command.

/// A command of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// The host in its prompt, or "".
    pub host: String,
    /// As typed.
    pub text: String,
    /// The lines of output that the page shows.
    pub output: Vec<String>,
}

/// A Markdown file.
pub struct Page(String);

impl Page {
    /// Reads a file, relative to the workspace's root.
    pub fn read(path: &str) -> Self {
        Self(std::fs::read_to_string(crate::workspace_root().join(path)).expect(path))
    }

    /// The commands between a heading and the next one of any level. Panics if there are none.
    pub fn commands(&self, heading: &str) -> Vec<Command> {
        let sections = self.blocks().into_iter().filter(|(title, _)| title == heading);
        let commands: Vec<Command> = sections.flat_map(|(_, blocks)| blocks).flat_map(Block::commands).collect();
        assert!(!commands.is_empty(), "there is no command under the heading {heading:?}");
        commands
    }

    /// Each heading of any level, with the commands up to the next.
    pub fn sections(&self) -> Vec<(String, Vec<Command>)> {
        let commands = |blocks: Vec<Block<'_>>| blocks.into_iter().flat_map(Block::commands).collect();
        self.blocks().into_iter().map(|(heading, blocks)| (heading, commands(blocks))).collect()
    }

    fn blocks(&self) -> Vec<(String, Vec<Block<'_>>)> {
        let mut sections: Vec<(String, Vec<Block<'_>>)> = Vec::new();
        let mut lines = self.0.lines();
        while let Some(line) = lines.next() {
            if let Some((indent, language)) = line.split_once("```").filter(|parts| parts.0.trim().is_empty()) {
                let block = lines.by_ref().take_while(|line| line.trim() != "```");
                let block: Vec<&str> = block.map(|line| line.strip_prefix(indent).unwrap_or(line)).collect();
                if let Some((_, blocks)) = sections.last_mut().filter(|_| ["sh", "console"].contains(&language)) {
                    blocks.push(Block { lines: block, has_prompts: language == "console" });
                }
            } else if line.starts_with('#') {
                sections.push((line.trim_start_matches('#').trim().to_owned(), Vec::new()));
            }
        }
        sections
    }
}

/// A fenced block of shell commands.
struct Block<'a> {
    lines: Vec<&'a str>,
    has_prompts: bool,
}

impl Block<'_> {
    fn commands(self) -> Vec<Command> {
        split(&self.lines, self.has_prompts)
    }
}

fn split(block: &[&str], has_prompts: bool) -> Vec<Command> {
    let mut commands: Vec<Command> = Vec::new();
    let mut lines = block.iter().copied();
    while let Some(line) = lines.next() {
        let prompted = line.split_once("$ ").filter(|parts| parts.0.chars().all(|c| c.is_alphanumeric() || c == '-'));
        let Some((host, first)) = (if has_prompts { prompted } else { Some(("", line)) }) else {
            commands.last_mut().expect("a console block begins with a prompt").output.push(line.to_owned());
            continue;
        };
        if first.trim().is_empty() || first.starts_with('#') {
            continue;
        }
        let mut text = first.to_owned();
        while is_incomplete(&text) {
            text = format!("{text}\n{}", lines.next().expect("the block ends within a command"));
        }
        commands.push(Command { host: host.to_owned(), text, output: Vec::new() });
    }
    commands
}

fn is_incomplete(text: &str) -> bool {
    let delimiter = text.split_once("<<").and_then(|parts| parts.1.split_whitespace().next());
    text.ends_with('\\') || delimiter.is_some_and(|word| text.lines().last() != Some(word.trim_matches(['\'', '"'])))
}
