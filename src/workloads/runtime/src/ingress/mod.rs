//! Whether the Traefik add-on enforces a route's access restrictions, and what refuses its requests otherwise. Pure.
//! Warnings, findings, the health of releases and the add-on's controller all ask here.
//!
//! Traefik drops a router that it cannot build, and a shorter path then gets its requests. So each restricted route
//! has *guards*: the same rules, with a Service that has no endpoints. A guard normally ranks just below its route,
//! and so takes over in the same reload that drops the route, whatever the cause and even without masters.
//! While a [`Gap`] is known, it ranks just above, because Traefik may be serving the route without the restriction.

mod addon;
mod file;
mod flags;
mod gap;
mod guard;
mod provider;
mod route;
mod rule;
mod unserved;

pub use self::addon::{Addon, GUARD_FILE_MARKER, ROUTES, STRICT_MARKER};
pub use self::file::GUARD_FILE;
pub use self::flags::flag_problems;
pub use self::gap::Gap;
pub use self::guard::GUARD_SOURCE;
