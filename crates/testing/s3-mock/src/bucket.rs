//! The objects of the store, and its answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

/// A small page, so that clients must follow continuation tokens.
const KEYS_PER_PAGE: usize = 3;
const VERSION_IDS: [&str; 4] = ["0", "1", "2", "3"];

/// A rule of a test. `Some` replaces the store's response.
type Rule = Box<dyn FnMut(&Request) -> Option<Response> + Send>;

/// The content and the habits of the store. Like Google Cloud Storage, the store has no bulk
/// deletion, and answers 404 to the deletion of a missing object.
#[derive(Default)]
pub struct Bucket {
    /// The current objects, by key.
    pub objects: BTreeMap<String, Vec<u8>>,
    /// The versions behind each delete marker, oldest first, by key. Only with Object Lock.
    pub hidden: BTreeMap<String, Vec<Vec<u8>>>,
    /// The keys of the current objects in the storage class GLACIER.
    pub cold: BTreeSet<String>,
    /// The time of each upload, by key. An object without a time is years old.
    pub upload_times: BTreeMap<String, String>,
    /// New uploads get no time, and so look years old.
    pub has_slow_clock: bool,
    /// The parts of the unfinished uploads, by key and number.
    pub uploads: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
    /// As Amazon S3 with a default retention: responses have versions, and uploads need a checksum.
    pub has_object_lock: bool,
    /// Slows the bodies of responses down.
    pub pause_per_byte: Duration,
    rule: Option<Rule>,
}

/// A request, with the key and the query decoded.
#[expect(missing_docs, reason = "the parts of an HTTP request")]
pub struct Request {
    pub method: String,
    pub key: String,
    pub query: BTreeMap<String, String>,
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

/// A response of the store.
#[derive(Clone)]
pub struct Response {
    pub(crate) status: u16,
    pub(crate) headers: String,
    pub(crate) body: Vec<u8>,
    pub(crate) is_silent: bool,
}

impl Request {
    /// Whether a header has or announces a checksum.
    pub fn has_checksum(&self) -> bool {
        self.headers.keys().any(|name| name.starts_with("x-amz-checksum-"))
    }

    /// The key, or the prefix of a listing.
    pub fn target(&self) -> &str {
        self.query.get("prefix").unwrap_or(&self.key)
    }
}

impl Response {
    /// A response with any body.
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self { status, headers: "etag: \"1\"\r\n".to_owned(), body: body.into(), is_silent: false }
    }

    /// An S3 error.
    pub fn error(status: u16, code: &str) -> Self {
        Self::new(status, format!("<Error><Code>{code}</Code><Message>No.</Message></Error>"))
    }

    /// No response: the connection stays open.
    pub fn silence() -> Self {
        Self { is_silent: true, ..Self::new(0, "") }
    }

    /// Adds a header.
    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers += &format!("{name}: {value}\r\n");
        self
    }
}

impl Bucket {
    /// Shows each request to `rule` first. Replaces the earlier rule.
    pub fn set_rule(&mut self, rule: impl FnMut(&Request) -> Option<Response> + Send + 'static) {
        self.rule = Some(Box::new(rule));
    }

    /// The keys that begin with `prefix`.
    pub fn keys(&self, prefix: &str) -> Vec<String> {
        self.objects.keys().filter(|key| key.starts_with(prefix)).cloned().collect()
    }

    /// Deletes an object as a client does. Returns whether there was one.
    pub fn delete(&mut self, key: &str) -> bool {
        let Some(content) = self.objects.remove(key) else { return false };
        self.hidden.extend(self.has_object_lock.then(|| (key.to_owned(), vec![content])));
        true
    }

    pub(crate) fn answer(&mut self, request: &Request) -> Response {
        if let Some(response) = self.rule.as_mut().and_then(|rule| rule(request)) {
            return response;
        }
        let response = self.perform(request);
        if self.has_object_lock && response.status < 300 {
            return response.with_header("x-amz-version-id", "v1");
        }
        response
    }

    fn perform(&mut self, request: &Request) -> Response {
        let Request { key, query, body, .. } = request;
        let is_upload = query.contains_key("uploadId");
        match request.method.as_str() {
            "PUT" if self.has_object_lock && !request.has_checksum() => {
                Response::error(400, "InvalidRequest")
            }
            "PUT" if is_upload => {
                let number = query["partNumber"].parse().expect("a part has a number");
                self.uploads.entry(key.clone()).or_default().insert(number, body.clone());
                Response::new(200, "")
            }
            "PUT" => {
                self.store(key, body.clone());
                Response::new(200, "")
            }
            "POST" if query.contains_key("uploads") => {
                self.uploads.insert(key.clone(), BTreeMap::new());
                Response::new(200, "<Result><UploadId>1</UploadId></Result>")
            }
            "POST" if is_upload => {
                let parts =
                    Vec::from_iter(self.uploads.remove(key).unwrap_or_default().into_values());
                self.store(key, parts.concat());
                Response::new(200, "<Result><ETag>1</ETag></Result>")
            }
            "DELETE" if is_upload => {
                self.uploads.remove(key);
                Response::new(204, "")
            }
            "DELETE" => match self.delete(key) {
                true => Response::new(204, ""),
                false => Response::error(404, "NoSuchKey"),
            },
            "GET" if query.contains_key("list-type") => self.list(request),
            "GET" if query.contains_key("versions") => self.list_versions(request),
            "GET" | "HEAD" => self.read(request),
            _ => Response::error(501, "NotImplemented"),
        }
    }

    #[expect(clippy::disallowed_methods, reason = "the store has a clock of its own")]
    fn store(&mut self, key: &str, content: Vec<u8>) {
        let now = rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap_or_default();
        let (hour, minute, second) = now.to_hms();
        let time = format!("{}T{hour:02}:{minute:02}:{second:02}.000Z", now.date());
        if !self.has_slow_clock {
            self.upload_times.insert(key.to_owned(), time);
        }
        self.hidden.remove(key);
        self.cold.remove(key);
        self.objects.insert(key.to_owned(), content);
    }

    fn read(&self, request: &Request) -> Response {
        let Request { method, key, query, .. } = request;
        let object = match query.get("versionId").and_then(|id| id.parse().ok()) {
            Some(age) => self.hidden.get(key).and_then(|all| all.iter().rev().nth(age)),
            None => self.objects.get(key),
        };
        let Some(object) = object else {
            let is_marked = self.hidden.contains_key(key).to_string();
            return Response::error(404, "NoSuchKey")
                .with_header("x-amz-delete-marker", &is_marked);
        };
        if method == "GET" && self.cold.contains(key) {
            return Response::error(403, "InvalidObjectState");
        }
        let range = request.headers.get("range");
        let range = range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-'));
        let Some((Ok(first), Ok(last))) = range.map(|it| (it.0.parse::<usize>(), it.1.parse()))
        else {
            return Response::new(200, object.clone());
        };
        Response::new(206, &object[first..=last])
            .with_header("content-range", &format!("bytes {first}-{last}/{}", object.len()))
    }

    fn list(&self, request: &Request) -> Response {
        let prefix = request.target();
        // A token names a key, so a change between two pages neither hides nor repeats another key.
        let token = |key: &str| String::from_iter(key.bytes().map(|byte| format!("{byte:02x}")));
        let start = request.query.get("continuation-token");
        let mut keys = self.keys(prefix);
        keys.retain(|key| start.is_none_or(|start| token(key) >= *start));
        let mut rows = String::new();
        for key in keys.iter().take(KEYS_PER_PAGE) {
            rows += &match key[prefix.len()..].split_once('/') {
                Some((folder, _)) => {
                    let folder = escape(&format!("{prefix}{folder}/"));
                    format!("<CommonPrefixes><Prefix>{folder}</Prefix></CommonPrefixes>")
                }
                None => format!(
                    "<Contents><Key>{}</Key><Size>{}</Size><StorageClass>{}</StorageClass>\
                     <LastModified>{}</LastModified></Contents>",
                    escape(key),
                    self.objects[key].len(),
                    if self.cold.contains(key) { "GLACIER" } else { "STANDARD" },
                    self.upload_times.get(key).map_or("2020-01-01T00:00:00.000Z", String::as_str)
                ),
            };
        }
        if let Some(next) = keys.get(KEYS_PER_PAGE).map(|key| token(key)) {
            rows += &format!("<NextContinuationToken>{next}</NextContinuationToken>");
        }
        Response::new(200, format!("<ListBucketResult>{rows}</ListBucketResult>"))
    }

    /// Leaves out the current versions. A page may end between a marker and its version.
    fn list_versions(&self, request: &Request) -> Response {
        if !self.has_object_lock {
            return Response::error(501, "NotImplemented");
        }
        let prefix = request.target();
        let marker = |name| request.query.get(name).map_or("", String::as_str);
        let after = (marker("key-marker"), marker("version-id-marker"));
        let mut versions = Vec::new();
        for (key, all) in self.hidden.iter().filter(|(key, _)| key.starts_with(prefix)) {
            // The ids sort from the marker to the oldest version.
            let ids = ["-"].into_iter().chain(VERSION_IDS.into_iter().take(all.len()));
            versions.extend(ids.map(|id| (key.as_str(), id)).filter(|version| *version > after));
        }
        let mut rows = String::new();
        for (key, id) in versions.iter().take(KEYS_PER_PAGE) {
            let fields = format!("<Key>{}</Key><VersionId>{id}</VersionId>", escape(key));
            rows += &match (key[prefix.len()..].split_once('/'), *id) {
                (Some((folder, _)), _) => {
                    let folder = escape(&format!("{prefix}{folder}/"));
                    format!("<CommonPrefixes><Prefix>{folder}</Prefix></CommonPrefixes>")
                }
                (None, "-") => {
                    format!("<DeleteMarker>{fields}<IsLatest>true</IsLatest></DeleteMarker>")
                }
                (None, _) => format!("<Version>{fields}<IsLatest>false</IsLatest></Version>"),
            };
        }
        if versions.len() > KEYS_PER_PAGE {
            let (key, id) = versions[KEYS_PER_PAGE - 1];
            rows += &format!(
                "<IsTruncated>true</IsTruncated><NextKeyMarker>{}</NextKeyMarker>\
                 <NextVersionIdMarker>{id}</NextVersionIdMarker>",
                escape(key)
            );
        }
        Response::new(200, format!("<ListVersionsResult>{rows}</ListVersionsResult>"))
    }
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
