//! Authentication and authorization: [`barque_pipeline::auth`], and the two functions of the
//! write path that releases export from here.

pub use barque_pipeline::auth::*;

/// Role-based access control.
pub mod rbac {
    pub use barque_pipeline::auth::rbac::*;
    pub use barque_pipeline::pipeline::check_escalation;

    /// The roles and bindings that every cluster starts with.
    pub mod defaults {
        pub use barque_pipeline::auth::rbac::defaults::*;
        pub use barque_pipeline::reconcile_rbac as reconcile;
    }
}
