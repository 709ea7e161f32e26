//! The few fields that are checked, in both encodings that a server may choose.

use std::collections::BTreeMap;
use std::io::BufRead;

use prost::Message;
use prost::bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Media type of Kubernetes' protobuf.
pub const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
/// Precedes each protobuf envelope.
const MAGIC: &[u8] = b"k8s\0";
/// Size of the length that precedes each protobuf watch event.
const PREFIX_BYTES: usize = 4;

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "6")]
    pub resource_version: String,
    #[prost(btree_map = "string, string", tag = "12")]
    pub annotations: BTreeMap<String, String>,
}

/// An object of any kind.
#[derive(Message, Deserialize)]
pub struct Object {
    #[prost(message, required, tag = "1")]
    pub metadata: Metadata,
}

#[derive(Message, Deserialize)]
pub struct List {
    #[prost(message, repeated, tag = "2")]
    pub items: Vec<Object>,
}

#[derive(Message, Deserialize)]
pub struct Pod {
    #[prost(message, required, tag = "1")]
    pub metadata: Metadata,
    #[prost(message, required, tag = "2")]
    pub spec: PodSpec,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PodSpec {
    #[prost(string, tag = "10")]
    pub node_name: String,
}

/// What can be watched.
pub trait Resource: Message + Default + DeserializeOwned {
    fn metadata(&self) -> &Metadata;
}

impl Resource for Object {
    fn metadata(&self) -> &Metadata {
        &self.metadata
    }
}

impl Resource for Pod {
    fn metadata(&self) -> &Metadata {
        &self.metadata
    }
}

#[derive(Message)]
struct ConfigMap {
    #[prost(message, required, tag = "1")]
    metadata: Metadata,
    #[prost(btree_map = "string, string", tag = "2")]
    data: BTreeMap<String, String>,
}

/// `runtime.Unknown`.
#[derive(Message)]
struct Envelope {
    #[prost(message, required, tag = "1")]
    type_meta: TypeMeta,
    #[prost(bytes = "bytes", tag = "2")]
    raw: Bytes,
}

#[derive(Message)]
struct TypeMeta {
    #[prost(string, tag = "1")]
    api_version: String,
    #[prost(string, tag = "2")]
    kind: String,
}

#[derive(Message)]
struct ProtobufEvent {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(message, required, tag = "2")]
    object: RawExtension,
}

#[derive(Message)]
struct RawExtension {
    #[prost(bytes = "bytes", tag = "1")]
    raw: Bytes,
}

#[derive(Deserialize)]
struct JsonEvent<T> {
    #[serde(rename = "type")]
    kind: String,
    object: T,
}

/// A ConfigMap with one value, as a protobuf request body.
pub fn configmap(name: &str, value: &str) -> Bytes {
    let object = ConfigMap {
        metadata: Metadata { name: name.to_owned(), ..Metadata::default() },
        data: BTreeMap::from([("value".to_owned(), value.to_owned())]),
    };
    let type_meta = TypeMeta { api_version: "v1".to_owned(), kind: "ConfigMap".to_owned() };
    let envelope = Envelope { type_meta, raw: Bytes::from(object.encode_to_vec()) }.encode_to_vec();
    Bytes::from([MAGIC, envelope.as_slice()].concat())
}

/// The encoding of a response.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Encoding {
    Json,
    Protobuf,
}

impl Encoding {
    /// Decodes a whole body.
    pub fn object<T: Message + Default + DeserializeOwned>(self, body: &[u8]) -> Result<T, String> {
        match self {
            Self::Json => serde_json::from_slice(body).map_err(|error| error.to_string()),
            Self::Protobuf => {
                let rest = body.strip_prefix(MAGIC).ok_or("the response has no protobuf envelope")?;
                Envelope::decode(rest).and_then(|envelope| T::decode(envelope.raw)).map_err(|error| error.to_string())
            }
        }
    }

    /// Length of the first watch event in a buffer, once it is complete.
    pub fn frame_length(self, buffer: &[u8]) -> Option<usize> {
        match self {
            Self::Json => {
                let mut rest = buffer;
                let length = BufRead::skip_until(&mut rest, b'\n').ok()?;
                buffer[..length].ends_with(b"\n").then_some(length)
            }
            Self::Protobuf => {
                let length = PREFIX_BYTES + u32::from_be_bytes(*buffer.first_chunk::<PREFIX_BYTES>()?) as usize;
                (length <= buffer.len()).then_some(length)
            }
        }
    }

    /// The object of a complete ADDED or MODIFIED event; `None` for anything else.
    pub fn event<T: Resource>(self, frame: &[u8]) -> Option<T> {
        let (kind, object) = match self {
            Self::Json => {
                let event: JsonEvent<T> = serde_json::from_slice(frame).ok()?;
                (event.kind, event.object)
            }
            Self::Protobuf => {
                let event = ProtobufEvent::decode(frame.get(PREFIX_BYTES..)?).ok()?;
                (event.kind, self.object::<T>(&event.object.raw).ok()?)
            }
        };
        matches!(kind.as_str(), "ADDED" | "MODIFIED").then_some(object)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frames(kind: &str) -> [(Encoding, Vec<u8>); 2] {
        let json = serde_json::json!({"type": kind, "object": {"metadata": {"name": "a"}}});
        let event = ProtobufEvent { kind: kind.to_owned(), object: RawExtension { raw: configmap("a", "b") } };
        let mut protobuf = (event.encoded_len() as u32).to_be_bytes().to_vec();
        event.encode(&mut protobuf).unwrap();
        [(Encoding::Json, format!("{json}\n").into_bytes()), (Encoding::Protobuf, protobuf)]
    }

    #[test]
    fn events_are_decoded_once_complete() {
        for (encoding, frame) in frames("ADDED") {
            assert!((0..frame.len()).all(|length| encoding.frame_length(&frame[..length]).is_none()));
            assert_eq!(encoding.frame_length(&frame.repeat(2)), Some(frame.len()));
            assert_eq!(encoding.event::<Object>(&frame).unwrap().metadata.name, "a");
        }
    }

    #[test]
    fn errors_and_deletions_do_not_count_as_deliveries() {
        for (encoding, frame) in frames("ERROR").into_iter().chain(frames("DELETED")) {
            assert!(encoding.event::<Object>(&frame).is_none());
        }
    }
}
