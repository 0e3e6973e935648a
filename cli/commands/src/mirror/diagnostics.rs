//! The settings and status of all mirrors, for a support bundle.

use futures_util::future::join_all;
use serde::Serialize;
use vltava_health::mirrors::MirrorStatus;
use vltava_proto::v1::DescribeMirrorRequest;

use super::settings::MirrorView;
use crate::client::{self, FirstError};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output;

#[derive(Serialize)]
struct MirrorDiagnostics {
    settings: MirrorView,
    /// `None` if the request failed.
    status: Option<MirrorStatus>,
}

/// Prints JSON. It reports what the brokers last saw, so that an unreachable source cannot delay a bundle.
pub async fn print(context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    let mirrors = admin.list_mirrors().await?;
    let mut requests = Vec::new();
    for mirror in &mirrors {
        let name = mirror.settings.as_ref().map(|settings| settings.name.clone()).unwrap_or_default();
        requests
            .push(admin.describe_mirror(DescribeMirrorRequest { name, ..DescribeMirrorRequest::default() }));
    }
    let responses = join_all(requests).await;
    let mut errors = FirstError::default();
    let mut diagnostics = Vec::new();
    for (mirror, response) in mirrors.into_iter().zip(responses) {
        let status = response.as_ref().ok().map(MirrorStatus::of);
        diagnostics.push(MirrorDiagnostics { settings: MirrorView::of(mirror), status });
        if let Err(error) = response {
            errors.add(CliError::from(error));
        }
    }
    output::write_out(output::json(&diagnostics)?.as_bytes())?;
    errors.into_result()
}
