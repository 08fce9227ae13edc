//! Keeps the output of a probe or hook apart from the text about its failure, because the output needs the right to read logs.

/// The reason of a failure in two parts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QuotedText {
    /// The words of rswarm, which every role may read.
    pub text: String,
    /// The words of the container, which may contain secrets. They follow after a colon, unless they begin with a space.
    pub output: String,
}

fn joined(first: &str, second: &str) -> String {
    let is_direct = first.is_empty() || second.is_empty() || second.starts_with(' ');
    [first, second].join(if is_direct { "" } else { ": " })
}

impl QuotedText {
    /// A text and the output that follows it.
    pub fn new(text: impl Into<String>, output: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            output: output.into(),
        }
    }

    /// Puts a subject before the text.
    #[must_use]
    pub fn about(self, subject: &str) -> Self {
        Self::new(joined(subject, &self.text), self.output)
    }

    /// Both parts as one text.
    pub fn whole(&self) -> String {
        joined(&self.text, &self.output)
    }
}

/// The output that belongs to each text of a task's status.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StatusOutput {
    /// Follows the message.
    pub of_message: String,
    /// Follows the error.
    pub of_error: String,
}

impl StatusOutput {
    /// `None` if neither text has output.
    pub fn boxed(of_message: String, of_error: String) -> Option<Box<Self>> {
        let output = Self { of_message, of_error };
        (output != Self::default()).then(|| Box::new(output))
    }
}

impl From<&str> for QuotedText {
    fn from(text: &str) -> Self {
        Self::new(text, "")
    }
}

impl From<String> for QuotedText {
    fn from(text: String) -> Self {
        Self::new(text, "")
    }
}
