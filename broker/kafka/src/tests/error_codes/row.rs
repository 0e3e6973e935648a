//! A request, and the error codes that its versions must get.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use bytes::Bytes;
use vltava_access::Caller;
use vltava_kafka::client::{Call, decode_response, frame_request};
use vltava_kafka::{ApiKey, Encode};
use vltava_model::ErrorCode;

use super::fault::Fault;
use crate::errors::NONE;
use crate::tests::broker::Broker;

/// An [`ErrorCode`], or one of the numbers in [`crate::errors`].
pub(super) trait WireCode {
    fn into_number(self) -> i16;
}

impl WireCode for ErrorCode {
    fn into_number(self) -> i16 {
        self.number()
    }
}

impl WireCode for i16 {
    fn into_number(self) -> i16 {
        self
    }
}

struct Expectation {
    fault: Fault,
    first_version: i16,
    code: i16,
}

pub(super) struct Row {
    pub(super) key: ApiKey,
    /// Stated by each row, so that a new version fails until its codes have been looked up.
    versions: RangeInclusive<i16>,
    /// Encodes the request in a version, without the length prefix.
    encode: Box<dyn Fn(i16) -> Bytes>,
    decode_codes: fn(i16, Bytes) -> BTreeSet<i16>,
    /// The last one that applies wins.
    expectations: Vec<Expectation>,
}

/// `request` must have the fields of all versions: each version encodes only its own.
pub(super) fn row<R: Call<Response: Encode> + 'static>(versions: RangeInclusive<i16>, request: R) -> Row {
    let encode = move |version: i16| {
        Bytes::from(frame_request(version, 1, Some("test"), &request).into_vec().concat()).slice(4..)
    };
    Row {
        key: R::KEY,
        versions,
        encode: Box::new(encode),
        decode_codes: decode_codes::<R>,
        expectations: Vec::new(),
    }
}

/// The distinct errors in a response. A field that its version lacks is decoded as no error.
fn decode_codes<R: Call<Response: Encode>>(version: i16, frame: Bytes) -> BTreeSet<i16> {
    let (_, mut response) = decode_response::<R>(version, frame).expect("the response decodes");
    let mut codes = BTreeSet::new();
    response.map_errors(&mut |_, code| {
        codes.insert(code);
        code
    });
    codes.remove(&NONE);
    codes
}

impl Row {
    /// Expects this code, and no other, in all versions.
    pub(super) fn when(self, fault: Fault, code: impl WireCode) -> Self {
        self.since(0, fault, code)
    }

    /// Expects this code, and no other, from `first_version` on.
    pub(super) fn since(mut self, first_version: i16, fault: Fault, code: impl WireCode) -> Self {
        self.expectations.push(Expectation { fault, first_version, code: code.into_number() });
        self
    }

    /// Expects the three states of a coordinator unchanged, and `fallback` for another transient error.
    pub(super) fn needs_coordinator(self, fallback: ErrorCode) -> Self {
        use ErrorCode::{
            CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator, RequestTimedOut,
        };
        self.when(Fault::Coordinator(NotCoordinator), NotCoordinator)
            .when(Fault::Coordinator(CoordinatorLoadInProgress), CoordinatorLoadInProgress)
            .when(Fault::Coordinator(CoordinatorNotAvailable), CoordinatorNotAvailable)
            .when(Fault::Coordinator(RequestTimedOut), fallback)
    }

    /// Expects `code` if there is no active controller, and if its queue is full.
    pub(super) fn needs_controller(self, code: ErrorCode) -> Self {
        self.when(Fault::Controller(ErrorCode::BrokerNotAvailable), code)
            .when(Fault::Controller(ErrorCode::ThrottlingQuotaExceeded), code)
    }

    pub(super) fn faults(&self) -> impl Iterator<Item = Fault> {
        self.expectations.iter().map(|expectation| expectation.fault)
    }

    /// `None` if the row does not cover this fault in this version.
    pub(super) fn expected(&self, fault: Fault, version: i16) -> Option<i16> {
        let last = self.expectations.iter().rfind(|it| it.fault == fault && it.first_version <= version)?;
        self.versions.contains(&version).then_some(last.code)
    }

    /// Sends the request, and returns the errors in its response.
    pub(super) async fn call(&self, broker: &Broker, caller: &Caller, version: i16) -> BTreeSet<i16> {
        let response = broker.handle(caller, self.key, (self.encode)(version)).await;
        (self.decode_codes)(version, response)
    }
}
