//! The client against a scripted server, for the faults that a real one does not produce on demand.

use barque_process::errors::chain;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::*;

const NAME: &str = "barque-m1-20270115T080000Z-r42.backup";

/// Sends these responses in order, and returns the methods of the requests.
async fn serve(listener: TcpListener, responses: Vec<(u16, String)>) -> Vec<String> {
    let mut methods = Vec::new();
    for (status, body) in responses {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while stream.read_line(&mut head).await.unwrap() > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut request = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        stream.read_exact(&mut request).await.unwrap();
        let checksum = format!("content-md5: {}", STANDARD.encode(Md5::digest(&request)));
        assert!(!head.starts_with("PUT") || head.contains(&checksum), "Object Lock needs {checksum}");
        methods.push(head.split(' ').next().unwrap().to_owned());
        let length = body.len();
        let text = format!("HTTP/1.1 {status} So\r\netag: 1\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
        stream.write_all((text + &body).as_bytes()).await.unwrap();
    }
    methods
}

async fn bucket(responses: &[(u16, &str)]) -> (Bucket, TempDir, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let credentials = directory.path().join("credentials");
    std::fs::write(&credentials, "AWS_ACCESS_KEY_ID=the-id\nAWS_SECRET_ACCESS_KEY=the-secret\n").unwrap();
    let config = S3Config {
        endpoint: format!("http://{}", listener.local_addr().unwrap()),
        bucket: "backups".to_owned(),
        prefix: "/p/".to_owned(),
        credentials_file: Some(credentials),
        ..S3Config::default()
    };
    let responses = responses.iter().map(|(status, body)| (*status, (*body).to_owned())).collect();
    (Bucket::open(&config).unwrap(), directory, tokio::spawn(serve(listener, responses)))
}

fn page(keys: &[String], more: &str) -> String {
    let items: Vec<_> = keys.iter().map(|key| format!("<Contents><Key>{key}</Key><Size>3</Size></Contents>")).collect();
    let root = "<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">";
    format!("{root}{}{more}</ListBucketResult>", items.concat())
}

#[tokio::test]
async fn a_list_has_the_clusters_backups_from_all_pages_and_nothing_else() {
    let (old, new) = (format!("p/c/epoch-0/{NAME}"), format!("p/c/epoch-7/{}", NAME.replace("2027", "2028")));
    let more = "<IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>";
    let first = page(&[old.clone(), "p/c/notes.txt".to_owned()], more);
    let second = page(&[new.clone(), format!("p/c/kept/epoch-0/{NAME}")], "");
    let (bucket, _directory, _server) = bucket(&[(200, first.as_str()), (200, second.as_str())]).await;
    let found = bucket.list(Some("c")).await.unwrap();
    let found: Vec<_> = found.into_iter().map(|it| (it.key, it.epoch.0, it.bytes)).collect();
    assert_eq!(found, [(new, 7, 3), (old, 0, 3)]);
}

#[tokio::test]
async fn a_copy_that_differs_is_deleted() {
    let (bucket, directory, server) = bucket(&[(200, ""), (200, "abd"), (200, "")]).await;
    let file = directory.path().join("backup");
    std::fs::write(&file, "abc").unwrap();
    assert!(matches!(bucket.upload("k", &file).await, Err(S3Error::Mismatch)));
    assert_eq!(server.await.unwrap(), ["PUT", "GET", "DELETE"]);
}

#[tokio::test]
async fn a_large_file_goes_in_parts_and_a_failed_upload_is_aborted() {
    let content = "x".repeat(PART_BYTES as usize + 1);
    let begun = "<InitiateMultipartUpload><UploadId>1</UploadId></InitiateMultipartUpload>";
    for (completion, last) in [("<Result/>", "GET"), ("<Error><Code>InternalError</Code></Error>", "DELETE")] {
        let body = if last == "GET" { content.as_str() } else { "" };
        let responses = [(200, begun), (200, ""), (200, ""), (200, completion), (200, body)];
        let (bucket, directory, server) = bucket(&responses).await;
        let file = directory.path().join("backup");
        std::fs::write(&file, &content).unwrap();
        assert_eq!(bucket.upload("k", &file).await.is_ok(), last == "GET");
        assert_eq!(server.await.unwrap(), ["POST", "PUT", "PUT", "POST", last]);
    }
}

/// Keeps out the refusal of a self-signed certificate that webhooks accept.
#[tokio::test]
async fn the_endpoint_is_verified_like_any_outbound_server() {
    let credentials = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(credentials.path(), "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n").unwrap();
    testing::check_verification(async |endpoint: String, ca_file: std::path::PathBuf| {
        let (ca_file, credentials_file) = (Some(ca_file), Some(credentials.path().to_owned()));
        let config = S3Config { endpoint, bucket: "backups".into(), ca_file, credentials_file, ..S3Config::default() };
        Bucket::open(&config)?.delete("k").await?;
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn errors_hold_no_credentials() {
    let refusal = "<Error><Code>SignatureDoesNotMatch</Code><AWSAccessKeyId>the-id</AWSAccessKeyId></Error>";
    let (bucket, _directory, server) = bucket(&[(403, refusal)]).await;
    let refused = chain(&bucket.list(None).await.unwrap_err());
    server.await.unwrap();
    let gone = chain(&bucket.list(None).await.unwrap_err());
    assert!(refused.contains("SignatureDoesNotMatch") && refused.contains("check the credentials"), "{refused}");
    assert!(gone.starts_with("cannot reach the bucket"), "{gone}");
    for text in [refused, gone] {
        assert!(!text.contains("the-id") && !text.contains("X-Amz"), "{text}");
    }
}

#[tokio::test]
async fn other_services_dialects_are_understood() {
    let item = format!("<Contents><Key>p/c/epoch-0/{NAME}</Key><Generation>1</Generation><Size>3</Size></Contents>");
    for namespace in [" xmlns='http://doc.s3.amazonaws.com/2006-03-01'", ""] {
        let listing = format!("<?xml version='1.0'?><ListBucketResult{namespace}>{item}</ListBucketResult>");
        let (bucket, _directory, _server) =
            bucket(&[(503, ""), (200, &listing), (404, "<Code>NoSuchKey</Code>")]).await;
        assert_eq!(bucket.list(Some("c")).await.unwrap().len(), 1);
        bucket.delete("gone").await.unwrap();
    }
}

#[test]
fn a_listing_is_read_whatever_the_form_of_its_dates() {
    for date in ["2026-01-02T03:04:05.000Z", "2026-01-02T03:04:05", "Fri, 02 Jan 2026 03:04:05 GMT"] {
        let object = format!("<Contents><Key>a/LastModified></Key><LastModified>{date}</LastModified></Contents>");
        let listing = super::parse_listing(&format!("<ListBucketResult>{object}</ListBucketResult>")).unwrap();
        assert_eq!(listing.contents[0].key, "a/LastModified>");
    }
}
