//! Errors of commands, and the exit codes for scripts.

use std::fmt;
use std::process::ExitCode;

use vltava_model::ErrorCode;

/// The kind of an error, which sets the exit code.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// Any other.
    Failed,
    /// A flag or a config file is wrong.
    Usage,
    /// A named resource does not exist.
    NotFound,
    /// The resource to create exists already.
    Exists,
    /// No server could be reached, or none responded in time.
    Unavailable,
    /// The answer of `vltava acls can-i` is no.
    Denied,
}

impl Failure {
    pub const fn code(self) -> u8 {
        match self {
            Self::Failed => 1,
            Self::Usage => 2,
            Self::NotFound => 3,
            Self::Exists => 4,
            Self::Unavailable => 5,
            Self::Denied => 6,
        }
    }
}

/// The exit codes, as `--help` shows them.
pub const EXIT_CODES: &str = "\
Exit codes:
  0   success
  1   failed; the message says why
  2   invalid arguments or config file
  3   a topic, partition, group, subject, broker, voter or context that was named does not exist
  4   the resource already exists
  5   no server could be reached, or none answered in time
  6   `vltava acls can-i` found that the operation is denied
  64+ fatal server error: 70 metadata replay, 71 metadata storage, 72 raft, 73 log directories,
      74 data of another cluster or node, 75 node.id in use, 76 lost task, 77 bug,
      78 controller, 79 broker";

#[derive(Clone, Debug)]
pub struct CliError {
    failure: Failure,
    /// Of an error of the cluster.
    code: Option<ErrorCode>,
    message: String,
}

impl std::error::Error for CliError {}

pub type CliResult<T = ()> = Result<T, CliError>;

impl CliError {
    pub fn new(failure: Failure, message: impl fmt::Display) -> Self {
        Self { failure, code: None, message: message.to_string() }
    }

    pub fn failed(message: impl fmt::Display) -> Self {
        Self::new(Failure::Failed, message)
    }

    pub fn usage(message: impl fmt::Display) -> Self {
        Self::new(Failure::Usage, message)
    }

    /// An error of the cluster.
    pub fn from_code(code: ErrorCode, message: impl fmt::Display) -> Self {
        Self { code: Some(code), ..Self::new(failure_of(code), message) }
    }

    /// Adds before the message what the command was doing.
    #[must_use]
    pub fn context(mut self, doing: impl fmt::Display) -> Self {
        self.message = format!("{doing}: {}", self.message);
        self
    }

    pub const fn failure(&self) -> Failure {
        self.failure
    }

    pub const fn code(&self) -> Option<ErrorCode> {
        self.code
    }

    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(self.failure.code())
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

pub fn failure_of(code: ErrorCode) -> Failure {
    match code {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId
        | ErrorCode::ResourceNotFound
        | ErrorCode::BrokerIdNotRegistered
        | ErrorCode::GroupIdNotFound
        | ErrorCode::TransactionalIdNotFound
        | ErrorCode::VoterNotFound => Failure::NotFound,
        ErrorCode::TopicAlreadyExists | ErrorCode::DuplicateResource | ErrorCode::DuplicateVoter => {
            Failure::Exists
        }
        ErrorCode::NetworkException
        | ErrorCode::RequestTimedOut
        | ErrorCode::BrokerNotAvailable
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::NotCoordinator => Failure::Unavailable,
        _ => Failure::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_the_documented_ones() {
        for failure in [
            Failure::Failed,
            Failure::Usage,
            Failure::NotFound,
            Failure::Exists,
            Failure::Unavailable,
            Failure::Denied,
        ] {
            assert!(EXIT_CODES.contains(&format!("\n  {} ", failure.code())), "{failure:?}");
        }
        for fatal in vltava_node::fatal::Fatal::ALL {
            assert!(EXIT_CODES.contains(&fatal.exit_code().to_string()), "{fatal:?}");
        }
    }

    #[test]
    fn errors_of_the_cluster_keep_their_meaning() {
        assert_eq!(failure_of(ErrorCode::UnknownTopicOrPartition), Failure::NotFound);
        assert_eq!(failure_of(ErrorCode::TopicAlreadyExists), Failure::Exists);
        assert_eq!(failure_of(ErrorCode::RequestTimedOut), Failure::Unavailable);
        assert_eq!(failure_of(ErrorCode::BrokerNotAvailable), Failure::Unavailable);
        let error = CliError::from_code(ErrorCode::InvalidPartitions, "0 partitions").context("creating `t`");
        assert_eq!(
            (error.failure(), error.to_string().as_str()),
            (Failure::Failed, "creating `t`: 0 partitions")
        );
    }
}
