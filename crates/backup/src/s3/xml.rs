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
            let mut text = element(&body, name).unwrap_or_default().to_owned();
            for (entity, letter) in
                [("&quot;", "\""), ("&#34;", "\""), ("&apos;", "'"), ("&#39;", "'"), ("&amp;", "&")]
            {
                text = text.replace(entity, letter);
            }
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

fn is_plain_key(key: &str) -> bool {
    let name = key.rsplit('/').next().unwrap_or_default();
    key.split('/').all(|part| !matches!(part, "" | "." | ".."))
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-=".contains(&byte))
}

/// The content of the first element with this name.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once(&format!("</{name}>"))?.0)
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
