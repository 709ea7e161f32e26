//! The interface of admission: what may change or refuse a write after it was
//! authorized. Plugins are synchronous and see one snapshot.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use barque_api::{Object, StatusError};
use barque_store::{Op, Precondition, Snapshot};

use super::{DeleteOptions, PolicyReinvocation, Reinvocation, RequestContext, Target};

/// What is about to happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A new object.
    Create,
    /// A change of an object.
    Update,
    /// A deletion.
    Delete,
    /// A connection to what the object stands for: exec, proxy, ...
    Connect,
}

impl Operation {
    /// Whether there is a new content afterwards.
    #[must_use]
    pub fn is_write(self) -> bool {
        matches!(self, Self::Create | Self::Update)
    }
}

/// What plugins have to say besides yes or no. Gathered anew whenever the
/// write is planned anew.
#[derive(Debug, Default)]
pub struct Notes {
    warnings: RefCell<Vec<String>>,
    annotations: RefCell<BTreeMap<String, String>>,
    round: Cell<u32>,
    again: Cell<bool>,
    pub(crate) validating: Cell<bool>,
    pub(crate) webhooks: RefCell<Reinvocation>,
    pub(crate) policies: RefCell<PolicyReinvocation>,
}

impl Notes {
    /// Adds a text for the client's `Warning` headers; the same text only once.
    pub fn warn(&self, text: impl Into<String>) {
        let text = text.into();
        let mut warnings = self.warnings.borrow_mut();
        if !warnings.contains(&text) {
            warnings.push(text);
        }
    }

    /// Adds several.
    pub(crate) fn warn_all(&self, texts: Vec<String>) {
        for text in texts {
            self.warn(text);
        }
    }

    /// Adds an annotation to the request's entry in the audit log; the first
    /// value of a key stays.
    pub fn annotate(&self, key: impl Into<String>, value: impl Into<String>) {
        self.annotations.borrow_mut().entry(key.into()).or_insert_with(|| value.into());
    }

    /// Asks for a second round of all mutating plugins, because the object
    /// was changed by somebody whom they do not know. There is no third.
    pub fn want_again(&self) {
        self.again.set(true);
    }

    /// 0 in the first round, 1 in the second.
    #[must_use]
    pub fn round(&self) -> u32 {
        self.round.get()
    }

    /// Whether the object is final, and no longer as it was sent.
    pub(crate) fn is_validating(&self) -> bool {
        self.validating.get()
    }

    pub(crate) fn begin_again(&self) -> bool {
        let wanted = self.again.replace(false) && self.round.get() == 0;
        if wanted {
            self.round.set(1);
        }
        wanted
    }

    /// Takes the warnings out.
    pub(crate) fn take_warnings(&self) -> Vec<String> {
        self.warnings.take()
    }

    /// Takes the audit annotations out.
    pub(crate) fn take_annotations(&self) -> BTreeMap<String, String> {
        self.annotations.take()
    }
}

/// What an admitted write takes along.
#[derive(Debug, Default)]
pub struct Admitted {
    /// These must still hold when the write is applied, or it is planned again.
    pub conditions: Vec<Precondition>,
    /// Changes of other objects that are part of the same transaction. Whoever
    /// adds one adds the condition under which it is right.
    pub ops: Vec<Op>,
}

impl Admitted {
    /// Nothing but conditions.
    #[must_use]
    pub fn under(conditions: Vec<Precondition>) -> Self {
        Self { conditions, ops: Vec::new() }
    }

    pub(crate) fn join(&mut self, other: Self) {
        if self.conditions.is_empty() {
            self.conditions = other.conditions;
        } else {
            self.conditions.extend(other.conditions);
        }
        self.ops.extend(other.ops);
    }
}

/// What plugins are asked about.
pub struct AdmissionRequest<'a> {
    /// What is about to happen.
    pub operation: Operation,
    /// To which object; the name may be empty on a create.
    pub target: &'a Target,
    /// "", `status`, ...
    pub subresource: &'a str,
    /// The object as it is, unless it is created.
    pub old: Option<&'a Object>,
    /// On whose behalf.
    pub context: &'a RequestContext,
    /// Everything else, as it is.
    pub snapshot: &'a Snapshot,
    /// How it is to be deleted, if it is.
    pub deletion: Option<&'a DeleteOptions>,
    /// Where plugins leave warnings and audit annotations.
    pub notes: &'a Notes,
}

/// One admission plugin.
pub trait Admission: Send + Sync + 'static {
    /// Its name, for logs.
    fn name(&self) -> &'static str;

    /// Whether such a request is its business. If not, it is not asked, and no
    /// time is taken.
    fn handles(&self, request: &AdmissionRequest<'_>) -> bool {
        let _ = request;
        true
    }

    /// Whether nothing is configured for a request that it handles. It is still
    /// called, but the object's `spec` and `managedFields` may be incomplete.
    fn is_idle(&self, request: &AdmissionRequest<'_>) -> bool {
        let _ = request;
        false
    }

    /// Changes the object, or refuses. For a deletion the object is the one
    /// to be deleted and changes are lost.
    ///
    /// # Errors
    /// The answer to the client.
    fn mutate(&self, request: &AdmissionRequest<'_>, object: &mut Object) -> Result<(), StatusError> {
        let _ = (request, object);
        Ok(())
    }

    /// Looks at the final object.
    ///
    /// # Errors
    /// The answer to the client.
    fn validate(&self, request: &AdmissionRequest<'_>, object: &Object) -> Result<Admitted, StatusError> {
        let _ = (request, object);
        Ok(Admitted::default())
    }
}
