//! Errors as `application/problem+json` (RFC 9457).

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use farm_core::{Fact, fact};
use farm_proto::schema::{Described, Field, Object, Shape};
use farm_proto::v1;
use farm_wire::{coded, fact_from_wire};
use serde_json::{Value, json};
use tonic::Code;

pub(crate) const MEDIA_TYPE: &str = "application/problem+json";

pub(crate) type Result<T> = std::result::Result<T, Problem>;

/// Why a request failed.
#[derive(Debug)]
pub(crate) struct Problem {
    pub(crate) status: StatusCode,
    pub(crate) code: String,
    pub(crate) fact: String,
    pub(crate) remedy: String,
    pub(crate) details: Box<Details>,
}

/// What only some problems have.
#[derive(Debug, Default)]
pub(crate) struct Details {
    pub(crate) coded_fact: Option<v1::Fact>,
    pub(crate) coded_remedy: Option<v1::Fact>,
    pub(crate) findings: Vec<v1::Finding>,
    pub(crate) nodes: Vec<v1::ModuleControlled>,
    pub(crate) headers: HeaderMap,
}

impl Problem {
    /// A problem with status 400.
    pub(crate) fn new(code: &str, fact: impl Into<Fact>, remedy: impl Into<Fact>) -> Self {
        let (fact, remedy) = (fact.into(), remedy.into());
        let details =
            Details { coded_fact: coded(&fact), coded_remedy: coded(&remedy), ..Details::default() }.into();
        Self {
            status: StatusCode::BAD_REQUEST,
            code: code.into(),
            fact: fact.text,
            remedy: remedy.text,
            details,
        }
    }

    pub(crate) fn bad_request(fact: impl Into<Fact>) -> Self {
        Problem::new(
            "bad_request",
            fact,
            fact!("correct_request", "correct the request; /api/v1/openapi.json describes it"),
        )
    }

    /// What was observed, with its code and values.
    pub(crate) fn observed(&self) -> Fact {
        fact_from_wire(&self.fact, self.details.coded_fact.as_ref())
    }

    pub(crate) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({
            "type": format!("urn:farm:{}", self.code),
            "status": self.status.as_u16(),
            "code": self.code,
            "fact": self.fact,
            "coded_fact": self.details.coded_fact,
            "remedy": self.remedy,
            "findings": self.details.findings,
            "nodes": self.details.nodes,
        })
    }
}

impl Described for Problem {
    const OBJECT: &'static Object = &Object {
        name: "Problem",
        about: "Why a request failed (RFC 9457).",
        fields: &[
            Field::new("type", Shape::Text, "The code as a URI."),
            Field::new("status", Shape::Unsigned(599), "The HTTP status."),
            Field::new("code", Shape::Text, "A stable code. `farmctl help CODE` explains it."),
            Field::new("fact", Shape::Text, "What was observed."),
            Field::new(
                "coded_fact",
                Shape::Nullable(&Shape::Object(v1::Fact::OBJECT)),
                "The same as a code with values.",
            ),
            Field::new("remedy", Shape::Text, "The command or the change that fixes it."),
            Field::new(
                "findings",
                Shape::List(&Shape::Object(v1::Finding::OBJECT)),
                "The errors in a module.",
            ),
            Field::new(
                "nodes",
                Shape::List(&Shape::Object(v1::ModuleControlled::OBJECT)),
                "Results by node.",
            ),
        ],
    };
}

impl From<tonic::Status> for Problem {
    fn from(refusal: tonic::Status) -> Self {
        let metadata = |key: &str| refusal.metadata().get(key).and_then(|value| value.to_str().ok());
        let code = metadata("farm-code").unwrap_or("refused");
        let mut problem = Problem::new(code, refusal.message(), metadata("farm-cure").unwrap_or_default());
        problem.details.coded_fact = v1::Fact::of_status(&refusal);
        if let Some(seconds) = metadata("retry-after").and_then(|seconds| seconds.parse().ok()) {
            problem.details.headers.insert(RETRY_AFTER, seconds);
        }
        problem.with_status(http_status(code, refusal.code()))
    }
}

/// Farm's code comes first, because the gRPC code does not distinguish a missing resource from other refusals.
fn http_status(code: &str, grpc: Code) -> StatusCode {
    match (code, grpc) {
        ("read_only", _) | (_, Code::Unauthenticated) => StatusCode::UNAUTHORIZED,
        ("revision_conflict", _) => StatusCode::PRECONDITION_FAILED,
        ("no_dry_run", _) => StatusCode::BAD_REQUEST,
        (_, Code::PermissionDenied) => StatusCode::FORBIDDEN,
        (_, Code::ResourceExhausted) => StatusCode::TOO_MANY_REQUESTS,
        (_, Code::Unavailable) => StatusCode::SERVICE_UNAVAILABLE,
        (_, Code::InvalidArgument | Code::FailedPrecondition) => match code.split('_').next() {
            Some("unknown") => StatusCode::NOT_FOUND,
            Some("bad") => StatusCode::BAD_REQUEST,
            _ => StatusCode::CONFLICT,
        },
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let body = format!("{}\n", self.to_json());
        let mut headers = self.details.headers;
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"farm\""));
        }
        (self.status, headers, body).into_response()
    }
}
