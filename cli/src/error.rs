//! Errors of commands: a stable code, what happened, and the command that fixes it.

use std::io;
use std::path::Path;

use farm_files::quoted;
use serde::Serialize;
use tonic::{Code, Status};

use crate::exit::Exit;

/// Metadata key of the stable code in a gRPC status.
const CODE_KEY: &str = "farm-code";
/// Metadata key of the command that fixes it in a gRPC status.
const CURE_KEY: &str = "farm-cure";
/// The daemon's code before `cluster init` or `node join`.
const NOT_A_MEMBER: &str = "not_a_member";
/// The command to use if no better one is known.
pub const LOOK: &str = "farmctl cluster status";
/// The command to use if no daemon responds.
pub const START: &str = "systemctl start farmd";

/// An error as it is printed. With `--json`, it is `{"error": …}`, without `exit`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Problem {
    /// Exit code.
    #[serde(skip)]
    pub exit: Exit,
    /// Stable code, `snake_case`.
    pub code: String,
    /// What happened, to what, and why.
    pub fact: String,
    /// The command that fixes it or shows more.
    pub cure: String,
}

/// Why a command ended early.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// To be printed.
    #[error("[{}] {}", .0.code, .0.fact)]
    Problem(Problem),
    /// The reader of the output has closed it, so nothing can be printed.
    #[error("the reader has closed the output")]
    PipeClosed,
}

impl Problem {
    /// A problem with its parts.
    pub fn new(exit: Exit, code: &str, fact: impl Into<String>, cure: impl Into<String>) -> Self {
        Self { exit, code: code.into(), fact: fact.into(), cure: cure.into() }
    }

    /// No answer within `limit`: a change may or may not have been made.
    #[must_use]
    pub fn timeout(limit: std::time::Duration) -> Self {
        let fact = format!(
            "no answer within {}: a change may or may not have been made",
            humantime::format_duration(limit)
        );
        Self::new(Exit::Unknown, "timeout", fact, LOOK)
    }

    /// A file on this machine cannot be written.
    #[must_use]
    pub fn unwritable(path: &Path, error: &io::Error) -> Self {
        let fact = format!("cannot write {}: {error}", path.display());
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let directory = quoted(directory.unwrap_or(Path::new(".")));
        let cure = match error.kind() {
            io::ErrorKind::NotFound => format!("mkdir -p {directory}"),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => format!("df -h {directory}"),
            io::ErrorKind::ReadOnlyFilesystem => format!("findmnt --target {directory}"),
            _ => format!("ls -ld {directory}"),
        };
        Self::new(Exit::Local, "unwritable", fact, cure)
    }

    /// A file on this machine cannot be read.
    #[must_use]
    pub fn unreadable(path: &Path, error: &io::Error) -> Self {
        let fact = format!("cannot read {}: {error}", path.display());
        Self::new(Exit::Local, "unreadable", fact, format!("ls -l {}", quoted(path)))
    }

    /// The refusal of a daemon.
    #[must_use]
    pub fn from_status(status: &Status) -> Self {
        let text = |key| status.metadata().get(key).and_then(|v| v.to_str().ok()).filter(|v| !v.is_empty());
        match text(CODE_KEY) {
            Some(code) => Self::new(
                exit_of(status.code(), code),
                code,
                status.message(),
                text(CURE_KEY).unwrap_or(LOOK),
            ),
            None => Self::uncoded(status),
        }
    }

    /// A status without a code: from the transport, or from an older daemon.
    fn uncoded(status: &Status) -> Self {
        let message = innermost(status);
        if status.code() == Code::Unimplemented {
            let fact = "the daemon does not support this command: it is older than farmctl";
            return Self::new(Exit::Refused, "unknown_call", fact, "farmctl version");
        }
        let exit = exit_of(status.code(), "");
        if exit == Exit::Refused {
            return Self::new(exit, "refused", message, LOOK);
        }
        let fact = format!("the connection to the daemon was lost before it answered: {message}");
        Self::new(exit, "connection_lost", fact, LOOK)
    }
}

/// The exit code for a status.
fn exit_of(grpc: Code, farm: &str) -> Exit {
    if farm == NOT_A_MEMBER {
        return Exit::NotMember;
    }
    match grpc {
        Code::Ok => Exit::Done,
        Code::Unavailable
        | Code::DeadlineExceeded
        | Code::Cancelled
        | Code::Unknown
        | Code::Aborted
        | Code::Internal
        | Code::DataLoss => Exit::Unknown,
        Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::ResourceExhausted
        | Code::FailedPrecondition
        | Code::OutOfRange
        | Code::Unimplemented
        | Code::Unauthenticated => Exit::Refused,
    }
}

/// The message of the last error of the chain: the system error, without the layers around it.
pub fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    match last.downcast_ref::<Status>() {
        Some(status) => status.message().to_owned(),
        None => last.to_string(),
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self::Problem(problem)
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self::PipeClosed;
        }
        let fact = format!("cannot write the output: {error}");
        Self::Problem(Problem::new(Exit::Local, "output_failed", fact, "df -h"))
    }
}

/// An error as it is printed on the standard error.
#[must_use]
pub fn told(problem: &Problem, json: bool) -> String {
    if json {
        let object = serde_json::json!({ "schema": farm_view::SCHEMA, "error": problem });
        return format!("{object}\n");
    }
    let Problem { code, fact, cure, .. } = problem;
    format!("error[{code}]: {fact}\n  try: {cure}\n")
}
