//! Scripts that set variables in a person's shell.

use std::path::Path;

/// PowerShell takes the typographic quotes for apostrophes too.
const POWERSHELL_QUOTES: [char; 5] = ['\'', '\u{2018}', '\u{2019}', '\u{201a}', '\u{201b}'];

/// The language of a command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shell {
    /// sh, bash and zsh.
    Posix,
    /// PowerShell 5.1 and later.
    PowerShell,
}

impl Shell {
    /// The usual shell of this system.
    pub const NATIVE: Self = if cfg!(windows) { Self::PowerShell } else { Self::Posix };

    /// Puts `text` between single quotes, in which no character has a special meaning.
    pub fn quote_literally(self, text: &str) -> String {
        let mut quoted = String::from("'");
        for character in text.chars() {
            match self {
                Self::Posix if character == '\'' => quoted.push_str(r"'\'"),
                Self::PowerShell if POWERSHELL_QUOTES.contains(&character) => {
                    quoted.push(character)
                }
                Self::Posix | Self::PowerShell => {}
            }
            quoted.push(character);
        }
        quoted + "'"
    }

    /// A line of a script that sets an environment variable.
    pub fn export_line(self, name: &str, value: &str) -> String {
        let value = self.quote_literally(value);
        match self {
            Self::Posix => format!("export {name}={value}\n"),
            Self::PowerShell => format!("$env:{name} = {value}\n"),
        }
    }

    /// The command that runs a script of such lines in the present shell.
    pub fn load_command(self, script: &Path) -> String {
        let path = script.to_string_lossy();
        let is_plain = path.chars().all(|it| it.is_alphanumeric() || "_-./@".contains(it));
        let path = if is_plain { path.into_owned() } else { self.quote_literally(&path) };
        match self {
            Self::Posix => format!(". {path}"),
            // The default execution policy of Windows refuses script files.
            Self::PowerShell => {
                format!("Get-Content -Raw -Encoding UTF8 -LiteralPath {path} | Invoke-Expression")
            }
        }
    }
}
