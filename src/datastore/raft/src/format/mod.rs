//! The representation of openraft's types on disk and on the wire.
//!
//! bincode is positional, so a field that openraft adds or moves would change our
//! formats. Its types are therefore never serialized directly: each converts to a
//! type of this module, whose fields and variants must keep their order.
//!
//! Encode `value.to_repr()`, decode a [`Decoded`], and mark fields with
//! `#[serde(with = "crate::format")]`.

mod messages;
mod storage;
#[cfg(test)]
mod tests;

use barque_store::codec::{self, CodecError};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(crate) use self::messages::AppendResponse;

/// A type that is stored or sent as another one.
pub(crate) trait Format: Sized {
    /// What is serialized in its place.
    type Repr: Serialize + DeserializeOwned;

    fn to_repr(&self) -> Self::Repr;

    fn from_repr(repr: Self::Repr) -> Result<Self, Invalid>;
}

/// A representation that stands for no value.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Invalid {
    #[error("a vote names no candidate")]
    Vote,
    #[error("a membership has an empty voter set, or a voter that is not a member")]
    Membership,
}

/// A value that is deserialized through its representation.
pub(crate) struct Decoded<T>(pub T);

impl<'de, T: Format> Deserialize<'de> for Decoded<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserialize(deserializer).map(Self)
    }
}

pub(crate) fn serialize<T: Format, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_repr().serialize(serializer)
}

pub(crate) fn deserialize<'de, T: Format, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::from_repr(T::Repr::deserialize(deserializer)?).map_err(D::Error::custom)
}

pub(crate) fn encode<T: Format>(value: &T) -> Vec<u8> {
    codec::encode(&value.to_repr())
}

pub(crate) fn decode<T: Format>(bytes: &[u8]) -> Result<T, CodecError> {
    codec::decode(bytes).map(|Decoded(value)| value)
}

impl Format for () {
    type Repr = ();

    fn to_repr(&self) {}

    fn from_repr((): ()) -> Result<Self, Invalid> {
        Ok(())
    }
}

impl<A: Format, B: Format> Format for (A, B) {
    type Repr = (A::Repr, B::Repr);

    fn to_repr(&self) -> Self::Repr {
        (self.0.to_repr(), self.1.to_repr())
    }

    fn from_repr(repr: Self::Repr) -> Result<Self, Invalid> {
        Ok((A::from_repr(repr.0)?, B::from_repr(repr.1)?))
    }
}

impl<T: Format> Format for Option<T> {
    type Repr = Option<T::Repr>;

    fn to_repr(&self) -> Self::Repr {
        self.as_ref().map(T::to_repr)
    }

    fn from_repr(repr: Self::Repr) -> Result<Self, Invalid> {
        repr.map(T::from_repr).transpose()
    }
}

impl<T: Format, E: Format> Format for Result<T, E> {
    type Repr = Result<T::Repr, E::Repr>;

    fn to_repr(&self) -> Self::Repr {
        self.as_ref().map(T::to_repr).map_err(E::to_repr)
    }

    fn from_repr(repr: Self::Repr) -> Result<Self, Invalid> {
        match repr {
            Ok(value) => T::from_repr(value).map(Ok),
            Err(error) => E::from_repr(error).map(Err),
        }
    }
}
