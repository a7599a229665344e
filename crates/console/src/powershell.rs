//! Command lines for PowerShell. Somebody may paste one into `cmd`, which ignores single quotes, so
//! no value has a character on which `cmd` would act.

use std::fmt::Write;

/// Older versions drop an empty argument, and let a quote or a last backslash split an argument.
const VERSION_GUARD: &str =
    "if ($PSVersionTable.PSVersion -lt '7.3') { throw 'This command needs PowerShell 7.3.' }; ";

/// A call of `conclave` with exactly these arguments.
pub(crate) fn write_call(words: &[String]) -> String {
    let is_fragile = |word: &String| word.is_empty() || word.contains('"') || word.ends_with('\\');
    let guard = if words.iter().any(is_fragile) { VERSION_GUARD } else { "" };
    let words: Vec<_> = words.iter().map(|word| quote(word)).collect();
    format!("{guard}conclave {}", words.join(" "))
}

/// A line that writes `text` to `file`.
pub(crate) fn write_file(file: &str, text: &str) -> String {
    format!(
        "Set-Content -NoNewline -Encoding UTF8 -LiteralPath {} -Value {}",
        quote(file),
        quote(text)
    )
}

/// Makes one word of `text`.
pub(crate) fn quote(text: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "_-./:=".contains(it);
    // Anything else could be read as a number, or as a parameter of PowerShell's own.
    let name = text.strip_prefix("--").unwrap_or(text);
    if name.starts_with(|it: char| it.is_ascii_alphabetic()) && name.chars().all(is_plain) {
        return text.to_owned();
    }
    let mut escaped = String::new();
    for character in text.chars() {
        let is_visible = matches!(character, ' '..='~') || character.is_alphanumeric();
        let begins_flag = character == '-' && escaped.ends_with(' ');
        if is_visible && !begins_flag && !r#"'"\&|<>^%!()"#.contains(character) {
            escaped.push(character);
            continue;
        }
        for unit in character.encode_utf16(&mut [0; 2]) {
            let _ = write!(escaped, "\\u{unit:04x}");
        }
    }
    if escaped == text {
        format!("'{text}'")
    } else {
        format!("\"$([regex]::Unescape('{escaped}'))\"")
    }
}
