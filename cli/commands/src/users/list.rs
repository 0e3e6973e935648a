//! `vltava users list`.

use clap::Args;
use serde::Serialize;
use vltava_proto::v1::User;

use crate::client;
use crate::context::Context;
use crate::exit::CliResult;
use crate::output::{self, Rows};
use crate::text::one_line;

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
}

#[derive(Serialize)]
struct Credential {
    mechanism: &'static str,
    iterations: u32,
}

impl From<User> for UserView {
    fn from(user: User) -> Self {
        let credentials = user.credentials.iter().map(|credential| Credential {
            mechanism: super::mechanism(credential),
            iterations: credential.iterations,
        });
        Self { credentials: credentials.collect(), user: user.name }
    }
}

pub async fn run(context: &Context) -> CliResult {
    let users = client::admin(context)?.describe_users(Vec::new()).await?;
    let view = Users { users: users.into_iter().map(UserView::from).collect() };
    output::print(context.format, &view, |view| {
        let mut rows = Rows::new(&["user", "mechanism", "iterations"]);
        for user in &view.users {
            for credential in &user.credentials {
                let iterations = credential.iterations.to_string();
                rows.add([one_line(&user.user).as_str(), credential.mechanism, &iterations]);
            }
        }
        rows.render()
    })
}
