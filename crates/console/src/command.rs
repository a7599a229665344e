//! Command lines for people to copy. The console never runs them.
//!
//! Names, tags and policies come from other people, so no value may become a command or a flag, or
//! look different from what the shell will read.

/// One call of `conclave`.
#[derive(Clone)]
pub(crate) struct Command {
    subcommand: &'static str,
    arguments: Vec<String>,
    /// Quoted for the shell.
    options: Vec<String>,
    /// Shell text that comes before `conclave`, and provides its documents.
    preparation: String,
}

impl Command {
    /// `subcommand` is a text such as `key policy put`.
    pub(crate) fn new(subcommand: &'static str) -> Self {
        Self { subcommand, arguments: Vec::new(), options: Vec::new(), preparation: String::new() }
    }

    pub(crate) fn argument(mut self, value: &str) -> Self {
        self.arguments.push(value.to_owned());
        self
    }

    /// Adds `--name value`.
    pub(crate) fn option(mut self, name: &'static str, value: &str) -> Self {
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        self.options.push(format!("--{name}{separator}{}", quote(value)));
        self
    }

    pub(crate) fn option_unless_empty(self, name: &'static str, value: &str) -> Self {
        if value.is_empty() { self } else { self.option(name, value) }
    }

    /// Repeats the option for each value.
    pub(crate) fn options(
        self,
        name: &'static str,
        values: impl IntoIterator<Item: AsRef<str>>,
    ) -> Self {
        values.into_iter().fold(self, |command, value| command.option(name, value.as_ref()))
    }

    pub(crate) fn flag_if(mut self, name: &'static str, is_set: bool) -> Self {
        self.options.extend(is_set.then(|| format!("--{name}")));
        self
    }

    /// Adds `--name file`, and a line before the command that writes `text` to that file.
    pub(crate) fn document(mut self, name: &'static str, file: &str, text: &str) -> Self {
        // A line break keeps its meaning between quotes, and a policy is easier to read with it.
        let lines: Vec<_> = text.split('\n').collect();
        let text = match lines.iter().all(|line| is_visible(line)) {
            true => quote_literally(text),
            false => quote(text),
        };
        self.preparation += &format!("printf %s {text} > {}\n", quote(file));
        self.option(name, file)
    }

    /// The text for a shell. `profile` is empty without profiles.
    pub(crate) fn to_text(&self, profile: &str) -> String {
        let Self { subcommand, arguments, options, preparation } =
            self.clone().option_unless_empty("profile", profile);
        let mut words = vec![format!("{preparation}conclave {subcommand}")];
        let quoted = arguments.iter().map(|argument| quote(argument));
        if arguments.iter().any(|argument| argument.starts_with('-')) {
            words.extend(options.into_iter().chain(["--".to_owned()]).chain(quoted));
        } else {
            words.extend(quoted.chain(options));
        }
        words.join(" ")
    }
}

/// The commands, each on its own line.
pub(crate) fn script(commands: &[Command], profile: &str) -> String {
    commands.iter().map(|command| command.to_text(profile)).collect::<Vec<_>>().join("\n")
}

/// Makes one word of `text`. Characters that a page cannot show faithfully become the escapes of
/// bash and zsh.
pub(crate) fn quote(text: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "_-./:@,+=".contains(it);
    // zsh expands a word that begins with `=`.
    if !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain) {
        return text.to_owned();
    }
    if is_visible(text) {
        return quote_literally(text);
    }
    let escape = |byte: u8| match byte {
        // A shell without this syntax ends the word at any quote, even an escaped one.
        b' '..=b'~' if !br"'\".contains(&byte) => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    format!("$'{}'", text.bytes().map(escape).collect::<String>())
}

fn quote_literally(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

fn is_visible(text: &str) -> bool {
    text.chars().all(|it| matches!(it, ' '..='~') || it.is_alphanumeric())
}

#[cfg(test)]
mod tests {
    use super::*;

    const AWKWARD: [&str; 12] = [
        "",
        "two words",
        "it's",
        "$(echo a) `echo b` $HOME !! ~ * {a,b} # ; | &",
        "back\\slash\\",
        "line\nbreak's",
        "\t\u{1b}[2J",
        "\u{202e}face",
        "Zürich",
        "=ls",
        "<b>\"a\"</b>",
        "%s",
    ];

    /// The words that bash passes to `conclave`.
    fn read_with_bash(command: &Command) -> Vec<String> {
        let script = format!("conclave() {{ printf '%s\\0' \"$@\"; }}\n{}", command.to_text(""));
        let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        printed.split_terminator('\0').map(str::to_owned).collect()
    }

    #[test]
    fn a_shell_reads_every_value_as_it_was_given() {
        let command = AWKWARD.into_iter().fold(Command::new("tag"), Command::argument);
        assert_eq!(read_with_bash(&command)[1..], AWKWARD);
        assert!(is_visible(&command.to_text("")), "{}", command.to_text(""));
    }

    #[test]
    fn no_value_becomes_a_flag() {
        let command = Command::new("key tag").argument("--help").option("tag", "-a=b");
        assert_eq!(command.to_text("eu"), "conclave key tag --tag=-a=b --profile eu -- --help");
    }

    #[test]
    fn a_document_keeps_its_lines() {
        let command = Command::new("put").document("in", "policy.json", "{\n  \"it's\": 1\n}");
        assert_eq!(
            command.to_text(""),
            "printf %s '{\n  \"it'\\''s\": 1\n}' > policy.json\nconclave put --in policy.json"
        );
    }
}
