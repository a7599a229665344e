//! Reads the XML of errors and listings, as far as `object_store` does not.
//!
//! XML escapes each `<` in a text, so a search for a tag cannot match inside an object key.

/// The longest quoted text of a store, in characters.
const QUOTE_CHARS_MAX: usize = 300;

/// The error in the body of a response. The other elements may quote the signed request, with a
/// session token, and are dropped.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct StoreError {
    /// Such as `AccessDenied`. Empty if the body is not an S3 error.
    pub code: String,
    /// One line of printable ASCII. May be empty.
    pub message: String,
    /// Whether the body is HTML, which no store sends as its own error.
    pub is_web_page: bool,
}

impl StoreError {
    /// Accepts any bytes.
    pub fn parse(body: &[u8]) -> Self {
        let body = String::from_utf8_lossy(body);
        let quote = |name| {
            let text = unescape(element(&body, name).unwrap_or_default());
            let letters = text.trim().chars().take(QUOTE_CHARS_MAX);
            letters.map(|letter| if letter.is_ascii_graphic() { letter } else { ' ' }).collect()
        };
        let is_web_page = body.as_bytes().windows(5).any(|it| it.eq_ignore_ascii_case(b"<html"));
        Self { code: quote("Code"), message: quote("Message"), is_web_page }
    }
}

/// A page of a listing without the objects and subfolders whose names no backup or archive uses.
/// `object_store` refuses a whole page for one key with `//` or a control character.
///
/// Returns `None` if the body is not a listing. `object_store` would take any XML, and so the page
/// of a web console, for an empty listing.
pub fn without_foreign_objects(body: &[u8]) -> Option<String> {
    let body = String::from_utf8_lossy(body);
    if !body.contains("<ListBucket") {
        return None;
    }
    let body = retain_elements(&body, "CommonPrefixes", |folder| {
        let path = element(folder, "Prefix").and_then(|prefix| prefix.strip_suffix('/'));
        path.is_some_and(is_plain_key)
    })?;
    retain_elements(&body, "Contents", |object| element(object, "Key").is_some_and(is_plain_key))
}

/// All keys in a page of a listing, however odd they are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListedKeys {
    /// Each key, and whether its storage class needs a restore before a read.
    pub objects: Vec<(String, bool)>,
    /// The common prefixes.
    pub folders: Vec<String>,
}

/// A page of the response to ListObjectVersions.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct VersionsPage {
    /// The keys whose current version is a delete marker.
    pub marked: Vec<String>,
    /// The key and the id of each version that is not current. A key's newest version comes first.
    pub old_versions: Vec<(String, String)>,
    /// The common prefixes.
    pub folders: Vec<String>,
    /// The key and the id after which the next page begins.
    pub next: Option<(String, String)>,
}

impl ListedKeys {
    /// Accepts any bytes.
    pub fn parse(body: &[u8]) -> Self {
        let body = String::from_utf8_lossy(body);
        let is_cold = |it| matches!(element(it, "StorageClass"), Some("GLACIER" | "DEEP_ARCHIVE"));
        let objects = elements(&body, "Contents").map(|it| (text(it, "Key"), is_cold(it)));
        Self { objects: objects.collect(), folders: parse_folders(&body) }
    }
}

impl VersionsPage {
    /// `None` for any other body. A store without versions may ignore the request's parameter.
    pub fn parse(body: &[u8]) -> Option<Self> {
        let body = String::from_utf8_lossy(body);
        let body = body.split_once("<ListVersionsResult")?.1;
        let is_current = |it: &&str| element(it, "IsLatest") == Some("true");
        let markers = elements(body, "DeleteMarker").filter(is_current);
        let old = elements(body, "Version").filter(|it| !is_current(it));
        let next = (text(body, "NextKeyMarker"), text(body, "NextVersionIdMarker"));
        Some(Self {
            marked: markers.map(|it| text(it, "Key")).collect(),
            old_versions: old.map(|it| (text(it, "Key"), text(it, "VersionId"))).collect(),
            folders: parse_folders(body),
            next: (element(body, "IsTruncated") == Some("true")).then_some(next),
        })
    }
}

fn parse_folders(xml: &str) -> Vec<String> {
    elements(xml, "CommonPrefixes").map(|folder| text(folder, "Prefix")).collect()
}

/// The text in the first element with this name. Empty without one.
fn text(xml: &str, name: &str) -> String {
    unescape(element(xml, name).unwrap_or_default())
}

/// Keeps an unknown entity as it is.
fn unescape(escaped: &str) -> String {
    let decode = |entity: &str| match entity {
        "amp" => Some('&'),
        "lt" => Some('<'),
        "gt" => Some('>'),
        "quot" => Some('"'),
        "apos" => Some('\''),
        _ => match entity.strip_prefix("#x") {
            Some(digits) => u32::from_str_radix(digits, 16).ok()?.try_into().ok(),
            None => entity.strip_prefix('#')?.parse::<u32>().ok()?.try_into().ok(),
        },
    };
    let mut parts = escaped.split('&');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let decoded = part.split_once(';').and_then(|(entity, rest)| Some((decode(entity)?, rest)));
        let (letter, rest) = decoded.unwrap_or(('&', part));
        text.push(letter);
        text += rest;
    }
    text
}

/// The content of each element with this name.
fn elements<'a>(mut xml: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let start = format!("<{name}>");
    let end = format!("</{name}>");
    std::iter::from_fn(move || {
        let (content, rest) = xml.split_once(&start)?.1.split_once(&end)?;
        xml = rest;
        Some(content)
    })
}

fn is_plain_key(key: &str) -> bool {
    let name = key.rsplit('/').next().unwrap_or_default();
    key.split('/').all(|part| !matches!(part, "" | "." | ".."))
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-=".contains(&byte))
}

/// The content of the first element with this name.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    elements(xml, name).next()
}

/// Removes the elements with this name whose content fails `keep`. `None` if an element has no end.
fn retain_elements(mut xml: &str, name: &str, keep: fn(&str) -> bool) -> Option<String> {
    let (start, end) = (format!("<{name}>"), format!("</{name}>"));
    let mut retained = String::new();
    while let Some((before, rest)) = xml.split_once(&start) {
        let (content, after) = rest.split_once(&end)?;
        retained += before;
        if keep(content) {
            retained.extend([&start, content, &end]);
        }
        xml = after;
    }
    Some(retained + xml)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_one_short_line_without_the_quoted_request() {
        let body = "<Error><Code>SignatureDoesNotMatch</Code><Message>Don&#39;t\n\x1b[2J</Message>\
                    <CanonicalRequest>x-amz-security-token:hunter2</CanonicalRequest></Error>";
        let error = StoreError::parse(body.as_bytes());
        assert_eq!([error.code, error.message], ["SignatureDoesNotMatch", "Don't  [2J"]);
        let long = format!("<Message>{}</Message>", "a".repeat(5_000));
        assert_eq!(StoreError::parse(long.as_bytes()).message.len(), QUOTE_CHARS_MAX);
        let page = StoreError { is_web_page: true, ..StoreError::default() };
        assert_eq!(StoreError::parse(b"<HTML>\xff"), page);
    }

    #[test]
    fn a_listing_keeps_its_own_objects_and_its_token() {
        let object = |key| format!("<Contents><Key>{key}</Key><Size>1</Size></Contents>");
        let page = |rows: &str| {
            format!("<ListBucketResult>{rows}<NextContinuationToken>t</NextContinuationToken>")
        };
        let own = object("R&amp;D ü/audit/01-ab.seg");
        let foreign = ["p/audit/", "p/audit/..", "p/audit//a", "p/audit/&#x1;", "p/audit/a.seg "];
        let folder = "<CommonPrefixes><Prefix>p/audit//</Prefix></CommonPrefixes>";
        let full = page(&(foreign.map(object).concat() + &own + folder));
        assert_eq!(without_foreign_objects(full.as_bytes()), Some(page(&own)));
        assert_eq!(without_foreign_objects(b"<html></html>"), None);
        assert_eq!(without_foreign_objects(b"<ListBucketResult><Contents><Key>a"), None);
    }
}
