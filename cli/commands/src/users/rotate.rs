//! `vltava users rotate`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use serde::Serialize;
use vltava_client::Admin;
use vltava_metadata::access::{credential_to_proto, mechanism_from_proto};
use vltava_proto::v1::{AlterUsersRequest, OldPassword, ScramRecord, User};
use vltava_security::sasl::scram;
use zeroize::Zeroizing;

use super::{old_valid_until_ms, password};
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::text::{one_line, shell_word};
use crate::times::{now_ms, time_text};
use crate::{client, global_flags, output};

pub(super) const NEEDS_UPGRADE: &str = "a rotation needs a finalized upgrade: run `vltava upgrade finalize`";

/// Give a user a new password, and keep the old one valid for some time
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("step").required(true)), after_help = "\
Examples:
  vltava users rotate shop --keep-old 24h --generate
  vltava users rotate shop --keep-old 1h --password-file shop.txt
  vltava users rotate shop --finish

Both passwords work until the time is over, so applications can change to the new one without errors. \
`vltava users list` shows when the old one was last used. Its connections close when it expires.")]
pub struct RotateArgs {
    /// The user's name
    name: String,

    /// How long the old password stays valid, such as 30m or 7d
    #[arg(long, value_name = "DURATION", group = "step", value_parser = global_flags::seconds)]
    keep_old: Option<Duration>,

    /// Make the old password invalid now
    #[arg(long, group = "step", conflicts_with_all = ["password_file", "generate"])]
    finish: bool,

    /// Read the new password from a file
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,

    /// Generate a random password and print it once
    #[arg(long, conflicts_with = "password_file")]
    generate: bool,

    #[arg(skip)]
    password: Zeroizing<String>,
}

#[derive(Serialize)]
struct RotateReport {
    user: String,
    /// Absent after `--finish`.
    old_password_valid_until_ms: Option<i64>,
    /// Only a generated one.
    #[serde(skip_serializing_if = "Option::is_none")]
    password: Option<String>,
}

impl RotateArgs {
    pub fn with_password(mut self) -> CliResult<Self> {
        if !self.finish {
            self.password = password::obtain(&self.name, self.password_file.as_deref(), self.generate)?;
        }
        Ok(self)
    }
}

/// The keys of the new password, with the salts of the stored one.
fn new_keys(user: &User, password: &str, valid_until_ms: i64) -> CliResult<Vec<ScramRecord>> {
    let records = user.credentials.iter().map(|stored| {
        if stored.salt.is_empty() {
            return Err(CliError::failed(NEEDS_UPGRADE));
        }
        let mechanism = mechanism_from_proto(stored.mechanism).map_err(CliError::failed)?;
        let credential = scram::credential(mechanism, password, stored.salt.clone(), stored.iterations);
        let old = Some(OldPassword { valid_until_ms, ..OldPassword::default() });
        Ok(ScramRecord { old, ..credential_to_proto(&user.name, &credential.map_err(CliError::usage)?) })
    });
    records.collect()
}

async fn rotation(admin: &Admin, args: &RotateArgs, valid_until_ms: i64) -> CliResult<AlterUsersRequest> {
    let name = one_line(&args.name);
    let Some(user) = admin.describe_users(vec![args.name.clone()]).await?.pop() else {
        return Err(CliError::new(
            Failure::NotFound,
            format!("there is no user {name}: `vltava users list` shows them"),
        ));
    };
    if let Some(until_ms) = old_valid_until_ms(&user) {
        return Err(CliError::failed(format!(
            "the previous password of {name} is still valid until {}, and a user has at most two: wait, or run \
             `vltava users rotate {} --finish`",
            time_text(until_ms),
            shell_word(&args.name)
        )));
    }
    Ok(AlterUsersRequest {
        set: new_keys(&user, &args.password, valid_until_ms)?,
        ..AlterUsersRequest::default()
    })
}

pub async fn run(args: RotateArgs, context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    let valid_until_ms =
        args.keep_old.map(|time| now_ms().saturating_add(time.as_millis().try_into().unwrap_or(i64::MAX)));
    let request = match valid_until_ms {
        Some(valid_until_ms) => rotation(&admin, &args, valid_until_ms).await?,
        None => {
            AlterUsersRequest { finish_rotation: vec![args.name.clone()], ..AlterUsersRequest::default() }
        }
    };
    super::alter(&admin, request).await?;
    let report = RotateReport {
        password: args.generate.then(|| args.password.to_string()),
        old_password_valid_until_ms: valid_until_ms,
        user: args.name,
    };
    output::print(context.format, &report, |report| {
        let user = one_line(&report.user);
        let done = match report.old_password_valid_until_ms {
            Some(until_ms) => format!(
                "User {user} has a new password. The old one stays valid until {}.",
                time_text(until_ms)
            ),
            None => format!(
                "User {user} has only its new password. Connections with an old one close within a minute."
            ),
        };
        password::with_generated(&done, report.password.as_deref())
    })
}
