//! The error for invalid declarations.

/// An option of an agent type is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} {problem}")]
pub struct DeclarationError {
    /// The full name of the service or the method with the option.
    name: String,
    /// The mistake and its remedy. Continues the error's sentence.
    problem: String,
}

impl DeclarationError {
    pub(crate) fn new(name: impl Into<String>, problem: impl Into<String>) -> Self {
        Self { name: name.into(), problem: problem.into() }
    }
}
