//! Giving up the volumes of built-in drivers after the agent has stopped.

use std::path::Path;

use crate::csi::Error;
use crate::csi::builtin::failure::Failure;
use crate::csi::builtin::task::unpublish;
use crate::csi::record::Record;

/// Unmounts the volumes of built-in drivers in a stopped agent's state directory, and unstages them. It blocks.
pub fn release_built_in(state_dir: &Path) -> Result<(), Error> {
    let mut records = Record::load_all(state_dir)?;
    records.retain(|record| record.staged && record.built_in().is_some());
    if records.is_empty() {
        return Ok(());
    }
    let (no_runtime, state_dir) = (Error::file("release the volumes of", state_dir), state_dir.to_owned());
    // The caller's thread may belong to another runtime.
    let thread = std::thread::spawn(move || -> Result<(), Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(no_runtime)?;
        let result = runtime.block_on(release_all(&records, &state_dir));
        runtime.shutdown_background();
        result
    });
    Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)
}

async fn release_all(records: &[Record], state_dir: &Path) -> Result<(), Failure> {
    for record in records {
        unpublish(record).await?;
    }
    for record in records {
        if let Some(source) = record.built_in() {
            source.unstage(record, state_dir).await?;
        }
    }
    Ok(())
}
