//! `vltava users list`.

use clap::Args;
use serde::Serialize;
use vltava_proto::v1::{DescribeClientsRequest, DescribeClientsResponse, User};

use crate::client;
use crate::context::Context;
use crate::exit::CliResult;
use crate::output::{self, Rows};
use crate::text::one_line;
use crate::times::time_text;

/// List users, and how they can log in
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava users list
  vltava users list --output json | jq -r '.users[].user'

Principals that authenticate with a certificate or token are not listed.")]
pub struct ListArgs {}

#[derive(Serialize)]
struct Users {
    users: Vec<UserView>,
}

#[derive(Serialize)]
struct UserView {
    user: String,
    credentials: Vec<Credential>,
    #[serde(skip_serializing_if = "Option::is_none")]
    old_password: Option<OldPasswordView>,
}

/// The password from before a rotation, while it is valid.
#[derive(Serialize)]
struct OldPasswordView {
    valid_until_ms: i64,
    /// `None` if no broker that has responded has seen it since its start.
    last_used_ms: Option<i64>,
    /// Brokers that did not respond, at which it may be in use.
    missing_brokers: Vec<u32>,
}

impl OldPasswordView {
    fn last_use(&self) -> String {
        let known = self.last_used_ms.map_or_else(|| "not since the brokers started".to_owned(), time_text);
        match &*self.missing_brokers {
            [] => known,
            missing => format!("{known}; unknown at brokers {missing:?}"),
        }
    }
}

#[derive(Serialize)]
struct Credential {
    mechanism: &'static str,
    iterations: u32,
}

impl UserView {
    fn new(user: User, clients: &DescribeClientsResponse) -> Self {
        let credentials = user.credentials.iter().map(|credential| Credential {
            mechanism: super::mechanism(credential),
            iterations: credential.iterations,
        });
        let old_password = super::old_valid_until_ms(&user).map(|valid_until_ms| OldPasswordView {
            valid_until_ms,
            last_used_ms: clients.old_password_used_ms.get(&user.name).copied(),
            missing_brokers: clients.missing_brokers.clone(),
        });
        Self { credentials: credentials.collect(), old_password, user: user.name }
    }
}

pub async fn run(context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    let users = admin.describe_users(Vec::new()).await?;
    let clients = match users.iter().any(|user| super::old_valid_until_ms(user).is_some()) {
        true => {
            admin
                .describe_clients(DescribeClientsRequest { old_passwords: true, ..Default::default() })
                .await?
        }
        false => DescribeClientsResponse::default(),
    };
    let view = Users { users: users.into_iter().map(|user| UserView::new(user, &clients)).collect() };
    output::print(context.format, &view, table)
}

fn table(view: &Users) -> String {
    let mut rows = Rows::new(&["user", "mechanism", "iterations"]);
    let mut rotations = Rows::new(&["user", "old password valid until", "last used"]);
    for user in &view.users {
        let name = one_line(&user.user);
        for credential in &user.credentials {
            rows.add([name.as_str(), credential.mechanism, &credential.iterations.to_string()]);
        }
        if let Some(old) = &user.old_password {
            rotations.add([name, time_text(old.valid_until_ms), old.last_use()]);
        }
    }
    match view.users.iter().any(|user| user.old_password.is_some()) {
        true => format!("{}\n{}", rows.render(), rotations.render()),
        false => rows.render(),
    }
}
