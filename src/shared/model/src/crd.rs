//! What the store must know about CustomResourceDefinitions: deleting one also
//! ends the watch history of its objects.

/// Storage name of CustomResourceDefinitions.
pub const STORAGE: &str = "customresourcedefinitions.apiextensions.k8s.io";
