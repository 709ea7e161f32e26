//! Behaviour over HTTP: most of it without a socket, the rest over TLS on
//! the loopback interface.

mod access;
mod admission;
mod agents;
mod aggregate;
mod audit;
mod bodies;
mod custom;
mod errors;
mod kinds;
mod lists;
mod monitoring;
mod objects;
mod own;
mod protobuf;
mod sockets;
mod unreadable;
mod watches;
