//! Which clients have an image open or locked, and which parts of it were ever written.

use std::ops::Range;
use std::time::Duration;

use serde::Deserialize;

use crate::client::TIMEOUT;
use crate::error::Error;
use crate::image::Image;

/// `rbd diff` sends a request for each 4 MiB of the image.
const DIFF_TIMEOUT: Duration = Duration::from_mins(20);

/// An exclusive or advisory lock. It outlasts its client.
#[derive(Debug, Deserialize)]
pub struct Lock {
    /// The address of its client.
    pub address: String,
    id: String,
    locker: String,
}

#[derive(Deserialize)]
struct Status {
    watchers: Vec<Watcher>,
}

#[derive(Deserialize)]
struct Watcher {
    address: String,
}

#[derive(Deserialize)]
struct Extent {
    offset: u64,
    length: u64,
}

impl Image {
    /// The addresses of the clients that have it open for writing. Ceph drops a silent one after 30 s.
    pub async fn watchers(&self) -> Result<Vec<String>, Error> {
        let status: Status = self.client().rbd_json(&["status", self.spec()]).await?;
        Ok(status.watchers.into_iter().map(|watcher| watcher.address).collect())
    }

    /// Its locks.
    pub async fn locks(&self) -> Result<Vec<Lock>, Error> {
        self.client().rbd_json(&["lock", "list", self.spec()]).await
    }

    /// Removes a blocklisted client's lock. By default, `rbd` would blocklist it again, for only an hour.
    pub async fn remove_lock(&self, lock: &Lock) -> Result<(), Error> {
        let keep_entry = "--rbd_blocklist_on_break_lock=false";
        let arguments = ["lock", "remove", self.spec(), lock.id.as_str(), lock.locker.as_str(), keep_entry];
        match self.client().rbd(&arguments, TIMEOUT).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    /// The bytes that are allocated in it or its parents. All others are zero.
    pub async fn extents(&self) -> Result<Vec<Range<u64>>, Error> {
        let arguments = ["diff", self.spec(), "--format=json", "--rbd_concurrent_management_ops=64"];
        let extents: Vec<Extent> = serde_json::from_str(&self.client().rbd(&arguments, DIFF_TIMEOUT).await?)
            .map_err(|error| Error::Decode("the output of `rbd diff`".to_owned(), error))?;
        Ok(extents.iter().map(|extent| extent.offset..extent.offset + extent.length).collect())
    }
}
