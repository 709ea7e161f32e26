//! Termination messages, within the kubelet's size limits.

use std::io::{self, SeekFrom};
use std::path::Path;

use barque_api::k8s_openapi::api::core::v1::PodStatus;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};

/// Bytes for one container.
const MAX_MESSAGE: u64 = 4096;
/// Bytes for all containers of a Pod, in equal shares.
const MAX_PER_POD: usize = 12 * 1024;

/// The end of a termination log, which its container can make as large as it likes.
pub async fn read(path: &Path) -> io::Result<String> {
    let mut file = tokio::fs::File::open(path).await?;
    let size = file.metadata().await?.len();
    file.seek(SeekFrom::Start(size.saturating_sub(MAX_MESSAGE))).await?;
    let mut text = Vec::new();
    file.take(MAX_MESSAGE).read_to_end(&mut text).await?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// Cuts each message to its container's share.
pub fn limit(status: &mut PodStatus) {
    let lists =
        [&mut status.init_container_statuses, &mut status.container_statuses, &mut status.ephemeral_container_statuses];
    let containers: Vec<_> = lists.into_iter().flatten().flatten().collect();
    let share = MAX_PER_POD / containers.len().max(1);
    let states = containers.into_iter().flat_map(|container| [&mut container.state, &mut container.last_state]);
    for message in states.filter_map(|state| state.as_mut()?.terminated.as_mut()?.message.as_mut()) {
        message.truncate(message.floor_char_boundary(share));
    }
}

#[cfg(test)]
mod tests {
    use barque_api::typed;
    use serde_json::json;

    use super::*;

    #[test]
    fn containers_share_the_limit_and_characters_stay_whole() {
        let ended = json!({"state": {"terminated": {"exitCode": 1, "message": "é".repeat(2048)}}});
        let mut status: PodStatus = typed::from_value(json!({"containerStatuses": vec![ended; 5]})).unwrap();
        limit(&mut status);
        assert_eq!(
            typed::to_value(&status)["containerStatuses"][4]["state"]["terminated"]["message"],
            "é".repeat(1228)
        );
    }
}
