//! A request as the pipeline and the admission plugins both see it. These types lie
//! below both, so that plugins do not import the pipeline that calls them.

mod admission;
mod context;
pub(crate) mod conversions;
mod idempotency;
mod memo;
mod reinvocation;

pub use admission::{Admission, AdmissionRequest, Admitted, Notes, Operation};
pub use context::{
    DeleteOptions, Door, FieldValidation, Patch, Permission, Propagation, RequestContext, Target, dry_run,
};
pub use idempotency::Fingerprint;
pub(crate) use memo::Step;
pub use memo::{Answer, Memo, NoAnswer, Question, QuestionId, Retry};
pub(crate) use reinvocation::PolicyReinvocation;
pub use reinvocation::Reinvocation;
