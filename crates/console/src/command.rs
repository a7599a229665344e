//! Command lines for people to copy. The console never runs them.
//!
//! Names, tags and policies come from other people, so no value may become a command or a flag, or
//! look different from what the shell will read.

use conclave_platform::Shell;

use crate::powershell;

/// Where a person will paste a command.
#[derive(Clone, Copy)]
pub(crate) struct Prompt<'a> {
    pub(crate) shell: Shell,
    /// Empty without profiles.
    pub(crate) profile: &'a str,
}

impl Prompt<'_> {
    /// A call of `conclave` with exactly these arguments.
    pub(crate) fn write_call(self, words: &[String]) -> String {
        match self.shell {
            Shell::Posix => {
                let quote_value = |word: &String| match word.split_once('=') {
                    Some((flag, value)) if flag.starts_with("--") => {
                        format!("{}={}", quote(flag), quote(value))
                    }
                    _ => quote(word),
                };
                format!("conclave {}", words.iter().map(quote_value).collect::<Vec<_>>().join(" "))
            }
            Shell::PowerShell => powershell::write_call(words),
        }
    }

    /// A line that saves the document.
    fn write_document(self, Document { file, text }: &Document) -> String {
        if self.shell == Shell::PowerShell {
            return powershell::write_file(file, text);
        }
        // A line break keeps its meaning between quotes, and a policy is easier to read with it.
        let text = match text.split('\n').all(is_visible) {
            true => Shell::Posix.quote_literally(text),
            false => quote(text),
        };
        format!("printf %s {text} > {}", quote(file))
    }
}

/// A file that a command reads.
#[derive(Clone)]
struct Document {
    file: String,
    text: String,
}

/// One call of `conclave`.
#[derive(Clone)]
pub(crate) struct Command {
    subcommand: &'static str,
    arguments: Vec<String>,
    options: Vec<String>,
    documents: Vec<Document>,
}

impl Command {
    /// `subcommand` is a text such as `key policy put`.
    pub(crate) fn new(subcommand: &'static str) -> Self {
        Self { subcommand, arguments: Vec::new(), options: Vec::new(), documents: Vec::new() }
    }

    pub(crate) fn argument(mut self, value: &str) -> Self {
        self.arguments.push(value.to_owned());
        self
    }

    /// Adds `--name value`.
    pub(crate) fn option(mut self, name: &'static str, value: &str) -> Self {
        match value.starts_with('-') {
            true => self.options.push(format!("--{name}={value}")),
            false => self.options.extend([format!("--{name}"), value.to_owned()]),
        }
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
        self.documents.push(Document { file: file.to_owned(), text: text.to_owned() });
        self.option(name, file)
    }

    pub(crate) fn to_text(&self, prompt: Prompt<'_>) -> String {
        let Self { subcommand, arguments, options, documents } =
            self.clone().option_unless_empty("profile", prompt.profile);
        let mut words: Vec<_> = subcommand.split(' ').map(str::to_owned).collect();
        if arguments.iter().any(|argument| argument.starts_with('-')) {
            words.extend(options.into_iter().chain(["--".to_owned()]).chain(arguments));
        } else {
            words.extend(arguments.into_iter().chain(options));
        }
        let mut lines: Vec<_> = documents.iter().map(|it| prompt.write_document(it)).collect();
        lines.push(prompt.write_call(&words));
        lines.join("\n")
    }
}

/// The commands, each on its own line.
pub(crate) fn script(commands: &[Command], prompt: Prompt<'_>) -> String {
    commands.iter().map(|command| command.to_text(prompt)).collect::<Vec<_>>().join("\n")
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
        return Shell::Posix.quote_literally(text);
    }
    let escape = |byte: u8| match byte {
        // A shell without this syntax ends the word at any quote, even an escaped one.
        b' '..=b'~' if !br"'\".contains(&byte) => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    format!("$'{}'", text.bytes().map(escape).collect::<String>())
}

fn is_visible(text: &str) -> bool {
    text.chars().all(|it| matches!(it, ' '..='~') || it.is_alphanumeric())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASH: Prompt<'_> = Prompt { shell: Shell::Posix, profile: "" };
    const POWERSHELL: Prompt<'_> = Prompt { shell: Shell::PowerShell, profile: "" };
    const AWKWARD: [&str; 18] = [
        "a --flag b",
        "it’s",
        "@a,b",
        "007",
        "^🔑",
        "*",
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
        let script = format!("conclave() {{ printf '%s\\0' \"$@\"; }}\n{}", command.to_text(BASH));
        let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        printed.split_terminator('\0').map(str::to_owned).collect()
    }

    #[test]
    fn a_shell_reads_every_value_as_it_was_given() {
        let command = AWKWARD.into_iter().fold(Command::new("tag"), Command::argument);
        assert_eq!(read_with_bash(&command)[1..], AWKWARD);
        assert!(is_visible(&command.to_text(BASH)), "{}", command.to_text(BASH));
    }

    #[test]
    fn cmd_finds_no_command_variable_or_flag_in_a_value() {
        for value in AWKWARD {
            let word = powershell::quote(value);
            let inner = word.trim_start_matches("\"$(").trim_end_matches(")\"");
            assert!(is_visible(inner) && !inner.contains(" -"), "{word}");
            assert!(!inner.contains(['&', '|', '<', '>', '^', '%', '!', '"']), "{word}");
        }
    }

    /// `scripts/platforms/check windows` installs PowerShell, and runs this test.
    #[test]
    #[ignore = "needs PowerShell"]
    fn powershell_reads_every_value_as_it_was_given() {
        let dir = tempfile::tempdir().unwrap();
        let command = AWKWARD.into_iter().fold(Command::new(r"%s\0"), Command::argument);
        let command = command.argument("-a.b").document("in", "file", &AWKWARD.concat());
        let script = format!("Set-Alias conclave printf\n{}", command.to_text(POWERSHELL));
        let mut shell = std::process::Command::new("pwsh");
        let output =
            shell.current_dir(&dir).args(["-NoProfile", "-Command", &script]).output().unwrap();
        let words: Vec<_> =
            str::from_utf8(&output.stdout).unwrap().split_terminator('\0').collect();
        assert_eq!(
            words,
            [&["--in", "file", "--"], &AWKWARD[..], &["-a.b"]].concat(),
            "{output:?}"
        );
        assert_eq!(std::fs::read_to_string(dir.path().join("file")).unwrap(), AWKWARD.concat());
    }

    #[test]
    fn no_value_becomes_a_flag() {
        let command = Command::new("key tag").argument("--help").option("tag", "-a=b");
        assert_eq!(
            command.to_text(Prompt { profile: "eu", ..BASH }),
            "conclave key tag --tag=-a=b --profile eu -- --help"
        );
    }

    #[test]
    fn a_document_keeps_its_lines() {
        let command = Command::new("put").document("in", "policy.json", "{\n  \"it's\": 1\n}");
        assert_eq!(
            command.to_text(BASH),
            "printf %s '{\n  \"it'\\''s\": 1\n}' > policy.json\nconclave put --in policy.json"
        );
    }
}
