//! The error of loading, generating and binding `.proto` files.

/// Why code and `.proto` files can't be used. The text has one finding per line, each with its advice.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", findings.join("\n"))]
pub struct ApiError {
    findings: Vec<String>,
}

impl ApiError {
    /// Creates an error with one finding.
    pub fn new(finding: impl Into<String>) -> Self {
        Self::of([finding.into()])
    }

    /// Fails if there are findings.
    pub fn check(findings: impl IntoIterator<Item = String>) -> Result<(), Self> {
        let error = Self::of(findings);
        if error.findings.is_empty() { Ok(()) } else { Err(error) }
    }

    pub fn findings(&self) -> &[String] {
        &self.findings
    }

    /// Drops repetitions, and escapes control characters: findings quote the author's names, and end up in terminals.
    fn of(given: impl IntoIterator<Item = String>) -> Self {
        let mut findings = Vec::new();
        for finding in given.into_iter().map(|finding| one_line(&finding)) {
            if !findings.contains(&finding) {
                findings.push(finding);
            }
        }
        Self { findings }
    }
}

fn one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() {
            line.extend(character.escape_debug());
        } else {
            line.push(character);
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_finding_has_one_line() {
        let error = ApiError::check(["a\n\x1b[2J", "b", "b"].map(String::from)).unwrap_err();
        assert_eq!(error.to_string(), "a\\n\\u{1b}[2J\nb");
        assert_eq!(ApiError::check([]), Ok(()));
    }
}
