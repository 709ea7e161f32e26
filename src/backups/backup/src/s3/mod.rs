//! Backups in S3-compatible storage, under the keys `PREFIX/CLUSTER_ID/epoch-N/NAME`.
//!
//! A cluster deletes only below its own id and epoch. So clusters can share a bucket, and a
//! restored cluster leaves the backups of its predecessor alone.
//!
//! The volumes' repositories and the images are apart from those, below `PREFIX/barque-volumes/CLUSTER_ID`.

mod credentials;
mod error;
mod http;
mod images;
mod refusal;
mod volumes;

use std::cmp::Reverse;
use std::io;
use std::path::Path;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use barque_config::{ConfigError, S3Config};
use barque_process::files::FileError;
use barque_raft_model::epoch::Epoch;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest as _, Md5};
use reqwest::header::{CONTENT_LENGTH, ETAG};
use reqwest::{Client, RequestBuilder, Response, Url};
use rusty_s3::actions::{ListObjectsV2, ListObjectsV2Response};
use rusty_s3::{Credentials, S3Action, UrlStyle};
use tokio::fs::{File, OpenOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

pub use self::error::S3Error;
use self::http::{RESPONSE_TIMEOUT, document, next_chunk};
pub use self::images::{ImageStore, ImageStoreError, StoredStream, StreamWriter};
use self::refusal::{element, error_code};
use crate::name::BackupName;

const SIGNATURE_LIFETIME: Duration = Duration::from_mins(15);
/// A larger file is uploaded in parts of this size. S3's minimum is 5 MiB.
const PART_BYTES: u64 = 8 << 20;
/// S3's limit.
const MAX_PARTS: u16 = 10_000;
const MAX_OBJECT_BYTES: u64 = 10_000 * PART_BYTES;
/// For sending one part, and for joining all.
const PART_TIMEOUT: Duration = Duration::from_mins(5);
/// Of a thousand keys each.
const MAX_PAGES: usize = 100;
const LISTING: &str = "<ListBucketResult";
const CONTENT_MD5: &str = "content-md5";
const UPLOAD: &str = "store a backup";

/// A backup in a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The object's whole key.
    pub key: String,
    /// Whose backup it is.
    pub cluster_id: String,
    /// The cluster's epoch when it was taken.
    pub epoch: Epoch,
    /// The end of the key.
    pub name: BackupName,
    /// Its size.
    pub bytes: u64,
}

impl Stored {
    fn parse(key: String, bytes: u64) -> Option<Self> {
        let mut segments = key.rsplit('/');
        let name = BackupName::parse(segments.next()?)?;
        let epoch = Epoch(segments.next()?.strip_prefix("epoch-")?.parse().ok()?);
        let cluster_id = segments.next()?.to_owned();
        Some(Self { key, cluster_id, epoch, name, bytes })
    }
}

/// A prefix in a bucket, and the credentials for it.
pub struct Bucket {
    client: Client,
    urls: rusty_s3::Bucket,
    credentials: Credentials,
    /// Empty, or with a slash at its end.
    prefix: String,
    location: String,
}

impl Bucket {
    /// Checks the options and reads the files that they name. It sends no request.
    pub fn open(config: &S3Config) -> Result<Self, S3Error> {
        config.check()?;
        let invalid = |problem: String| ConfigError::Option { option: "backup.s3.endpoint", problem };
        let (endpoint, is_virtual_host) = crate::restic::without_bucket(&config.endpoint);
        let style = if is_virtual_host { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let endpoint = Url::parse(&endpoint).map_err(|error| invalid(error.to_string()))?;
        let urls = rusty_s3::Bucket::new(endpoint, style, config.bucket.clone(), config.region.clone());
        let client = barque_outbound::client(config.ca_file.as_deref(), PART_TIMEOUT)
            .map_err(|error| ConfigError::Option { option: "backup.s3.caFile", problem: error.to_string() })?;
        Ok(Self {
            urls: urls.map_err(|error| invalid(error.to_string()))?,
            client: client.build().map_err(S3Error::unreachable)?,
            credentials: credentials::load(config.credentials_file.as_deref())?,
            prefix: config.prefix.split('/').filter(|part| !part.is_empty()).flat_map(|part| [part, "/"]).collect(),
            location: config.location(),
        })
    }

    /// `s3://BUCKET/PREFIX`
    pub fn location(&self) -> String {
        self.location.clone()
    }

    /// The key under which a backup is stored.
    pub fn key(&self, cluster_id: &str, epoch: Epoch, name: &BackupName) -> String {
        format!("{}{cluster_id}/epoch-{}/{name}", self.prefix, epoch.0)
    }

    /// The backups of one cluster, or all below the prefix; the newest first. Other objects are left out.
    pub async fn list(&self, cluster_id: Option<&str>) -> Result<Vec<Stored>, S3Error> {
        let prefix = cluster_id.map_or_else(|| self.prefix.clone(), |id| format!("{}{id}/", self.prefix));
        let mut found: Vec<Stored> = Vec::new();
        let (mut token, mut after): (Option<String>, Option<String>) = (None, None);
        for _ in 0..MAX_PAGES {
            let mut action = self.urls.list_objects_v2(Some(&self.credentials));
            action.with_prefix(prefix.as_str());
            match (after, token) {
                (Some(after), _) => action.with_start_after(after),
                (None, Some(token)) => action.with_continuation_token(token),
                (None, None) => {}
            }
            let page = self.page(&action).await?;
            after = page.contents.last().and_then(|last| volumes::end_of_folder(&last.key));
            found.extend(page.contents.into_iter().filter_map(|it| Stored::parse(it.key, it.size.unwrap_or(0))));
            token = page.next_continuation_token;
            if token.is_none() {
                // A copy in a folder below the cluster's is somebody else's.
                found.retain(|it| cluster_id.is_none_or(|id| it.key == self.key(id, it.epoch, &it.name)));
                found.sort_by_cached_key(|it| Reverse(it.name.clone()));
                return Ok(found);
            }
        }
        Err(S3Error::Invalid("there are too many objects below the prefix"))
    }

    async fn keys_below(&self, prefix: &str) -> Result<Vec<String>, S3Error> {
        let mut keys = Vec::new();
        let mut token: Option<String> = None;
        for _ in 0..MAX_PAGES {
            let mut action = self.urls.list_objects_v2(Some(&self.credentials));
            action.with_prefix(prefix);
            if let Some(token) = token {
                action.with_continuation_token(token);
            }
            let page = self.page(&action).await?;
            keys.extend(page.contents.into_iter().map(|it| it.key));
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(keys);
            }
        }
        Err(S3Error::Invalid("there are too many objects below the prefix"))
    }

    async fn page(&self, action: &ListObjectsV2<'_>) -> Result<ListObjectsV2Response, S3Error> {
        let request = self.client.get(action.sign(SIGNATURE_LIFETIME));
        let body = document(self.send("list its backups", request, RESPONSE_TIMEOUT).await?).await?;
        parse_listing(&body).ok_or(S3Error::Invalid("it is no list of objects"))
    }

    async fn send(&self, action: &'static str, request: RequestBuilder, wait: Duration) -> Result<Response, S3Error> {
        http::send(action, request, wait, &self.credentials).await
    }

    /// A bucket with Object Lock refuses data without a checksum. This one is the only that all services know.
    fn put<'a>(&self, mut action: impl S3Action<'a>, body: Vec<u8>) -> RequestBuilder {
        let checksum = STANDARD.encode(Md5::digest(&body));
        action.headers_mut().insert(CONTENT_MD5, checksum.clone());
        self.client.put(action.sign(SIGNATURE_LIFETIME)).header(CONTENT_MD5, checksum).body(body)
    }

    /// Writes an object to a file that only its owner can read, and returns its size.
    pub async fn download(&self, key: &str, to: &Path) -> Result<u64, S3Error> {
        let failed = |source: io::Error| FileError { action: "write", path: to.to_owned(), source };
        let mut response = self.get(key).await?;
        let opened = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(to).await;
        let (mut file, mut bytes) = (opened.map_err(failed)?, 0);
        while let Some(chunk) = next_chunk(&mut response).await? {
            bytes += chunk.len() as u64;
            if bytes > MAX_OBJECT_BYTES {
                return Err(S3Error::Invalid("the object is too large for a backup"));
            }
            file.write_all(&chunk).await.map_err(failed)?;
        }
        file.flush().await.map_err(failed)?;
        Ok(bytes)
    }

    /// The start of an object: all of it, or at least so many bytes.
    pub async fn read_start(&self, key: &str, bytes: usize) -> Result<Vec<u8>, S3Error> {
        let (mut response, mut start) = (self.get(key).await?, Vec::new());
        while start.len() < bytes
            && let Some(chunk) = next_chunk(&mut response).await?
        {
            start.extend_from_slice(&chunk);
        }
        Ok(start)
    }

    /// Uploads a file, reads it back and compares the two. A copy that differs is deleted.
    pub async fn upload(&self, key: &str, from: &Path) -> Result<(), S3Error> {
        let mut parts = Parts::open(from).await?;
        let first = parts.read().await?;
        if parts.bytes < PART_BYTES {
            let request = self.put(self.urls.put_object(Some(&self.credentials), key), first);
            self.send(UPLOAD, request, PART_TIMEOUT).await?;
        } else {
            self.upload_multipart(key, first, &mut parts).await?;
        }
        let mut response = self.get(key).await?;
        let (mut digest, mut bytes) = (Context::new(&SHA256), 0);
        while bytes <= parts.bytes
            && let Some(chunk) = next_chunk(&mut response).await?
        {
            digest.update(&chunk);
            bytes += chunk.len() as u64;
        }
        let (sent, received) = (parts.digest.finish(), digest.finish());
        if sent.as_ref() == received.as_ref() {
            return Ok(());
        }
        // The mismatch is the error to report. If the copy stays, the next attempt overwrites it.
        let _ = self.delete(key).await;
        Err(S3Error::Mismatch)
    }

    /// Deletes an object.
    pub async fn delete(&self, key: &str) -> Result<(), S3Error> {
        let url = self.urls.delete_object(Some(&self.credentials), key).sign(SIGNATURE_LIFETIME);
        match self.send("delete a backup", self.client.delete(url), RESPONSE_TIMEOUT).await {
            // Only Google minds that.
            Err(S3Error::Refused { status: 404, code, .. }) if code.starts_with("NoSuchKey") => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    async fn get(&self, key: &str) -> Result<Response, S3Error> {
        let url = self.urls.get_object(Some(&self.credentials), key).sign(SIGNATURE_LIFETIME);
        self.send("send a backup", self.client.get(url), RESPONSE_TIMEOUT).await
    }

    /// Some servers insist on a length even if there is no body.
    fn post(&self, url: Url, body: String) -> RequestBuilder {
        self.client.post(url).header(CONTENT_LENGTH, body.len()).body(body)
    }

    async fn upload_multipart(&self, key: &str, first: Vec<u8>, parts: &mut Parts<'_>) -> Result<(), S3Error> {
        let url = self.urls.create_multipart_upload(Some(&self.credentials), key).sign(SIGNATURE_LIFETIME);
        let body = document(self.send(UPLOAD, self.post(url, String::new()), RESPONSE_TIMEOUT).await?).await?;
        let id = element(&body, "UploadId").ok_or(S3Error::Invalid("it has no upload id"))?;
        let result = self.send_parts(key, id, first, parts).await;
        if result.is_err() {
            let url = self.urls.abort_multipart_upload(Some(&self.credentials), key, id).sign(SIGNATURE_LIFETIME);
            // If this fails too, the parts are left to the bucket's lifecycle rules.
            let _ = self.send("abort an upload", self.client.delete(url), RESPONSE_TIMEOUT).await;
        }
        result
    }

    async fn send_parts(&self, key: &str, id: &str, mut part: Vec<u8>, parts: &mut Parts<'_>) -> Result<(), S3Error> {
        let mut etags = Vec::new();
        for number in 1..=MAX_PARTS {
            let request = self.put(self.urls.upload_part(Some(&self.credentials), key, number, id), part);
            let response = self.send(UPLOAD, request, PART_TIMEOUT).await?;
            let etag = response.headers().get(ETAG).and_then(|value| value.to_str().ok());
            etags.push(etag.ok_or(S3Error::Invalid("a part has no ETag"))?.to_owned());
            part = parts.read().await?;
            if part.is_empty() {
                break;
            }
        }
        let request = {
            let etags = etags.iter().map(String::as_str);
            let action = self.urls.complete_multipart_upload(Some(&self.credentials), key, id, etags);
            let url = action.sign(SIGNATURE_LIFETIME);
            self.post(url, action.body().map_err(|_| S3Error::Invalid("a part's ETag is not text"))?)
        };
        // S3 sends the status 200 before it knows the outcome.
        let body = document(self.send(UPLOAD, request, PART_TIMEOUT).await?).await?;
        error_code(&body).map_or(Ok(()), |_| Err(http::refused(UPLOAD, 200, &body, &self.credentials)))
    }
}

fn parse_listing(body: &str) -> Option<ListObjectsV2Response> {
    // The parser insists on Amazon's XML namespace, where Google has another, and on Amazon's form of dates, which we do not use.
    let rest = body.split_once(LISTING)?.1.split_once('>')?.1.replace("<LastModified>", "<Ignored>");
    let rest = rest.replace("</LastModified>", "</Ignored>");
    ListObjectsV2::parse_response(&format!("{LISTING} xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{rest}")).ok()
}

/// A file that is read part by part, with the size and digest of what was read.
struct Parts<'a> {
    path: &'a Path,
    file: File,
    bytes: u64,
    digest: Context,
}

impl<'a> Parts<'a> {
    async fn open(path: &'a Path) -> Result<Self, FileError> {
        let failed = |source: io::Error| FileError { action: "read", path: path.into(), source };
        let file = File::open(path).await.map_err(failed)?;
        if file.metadata().await.map_err(failed)?.len() > MAX_OBJECT_BYTES {
            return Err(failed(io::ErrorKind::FileTooLarge.into()));
        }
        Ok(Self { path, file, bytes: 0, digest: Context::new(&SHA256) })
    }

    /// Empty at the end.
    async fn read(&mut self) -> Result<Vec<u8>, FileError> {
        let mut part = Vec::new();
        let read = (&mut self.file).take(PART_BYTES).read_to_end(&mut part).await;
        self.bytes += read.map_err(|source| FileError { action: "read", path: self.path.into(), source })? as u64;
        self.digest.update(&part);
        Ok(part)
    }
}

#[cfg(test)]
#[path = "../../../../protocols/outbound/src/testing.rs"]
mod testing;
#[cfg(test)]
mod tests;
