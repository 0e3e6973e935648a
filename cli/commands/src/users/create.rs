//! `vltava users create`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{PossibleValuesParser, RangedI64ValueParser, TypedValueParser};
use serde::Serialize;
use vltava_client::Admin;
use vltava_metadata::access::credential_to_proto;
use vltava_model::access::ScramMechanism;
use vltava_proto::v1::{AlterUsersRequest, DescribeClientsRequest, ScramRecord, ScramRemovedRecord, User};
use vltava_security::sasl::scram;
use zeroize::Zeroizing;

use super::password;
use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::output;
use crate::text::one_line;

/// Create a user, or give one another password
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava users create alice --generate
  vltava users create alice
  vltava users create alice --password-file alice.txt --mechanism SCRAM-SHA-512 --iterations 8192
  vltava users create alice --replace < alice.txt

Prompts for the password on a terminal, and otherwise reads the first line of standard input. Only derived \
SCRAM keys are sent to the cluster, never the password.")]
pub struct CreateArgs {
    /// The user's name
    name: String,

    /// Read the password from a file
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,

    /// Generate a random password and print it once
    #[arg(long, conflicts_with = "password_file")]
    generate: bool,

    /// SCRAM mechanism to create credentials for [default: both]; PLAIN works with either
    #[arg(long = "mechanism", value_name = "NAME", value_delimiter = ',', ignore_case = true, value_parser = mechanisms())]
    mechanisms: Vec<ScramMechanism>,

    /// SCRAM iteration count; higher values slow down both password guessing and authentication
    #[arg(long, value_name = "N", default_value_t = scram::ITERATIONS, value_parser = iterations())]
    iterations: u32,

    /// Change an existing user's password, and revoke the old one at once; `users rotate` keeps it valid for some time
    #[arg(long)]
    replace: bool,

    /// The SCRAM keys that are derived from the password.
    #[arg(skip)]
    keys: Vec<ScramRecord>,

    /// The generated password, which is printed once.
    #[arg(skip)]
    generated: Option<Zeroizing<String>>,
}

fn mechanisms() -> impl TypedValueParser<Value = ScramMechanism> {
    let names = ScramMechanism::ALL.iter().map(|mechanism| mechanism.name());
    PossibleValuesParser::new(names)
        .map(|name| ScramMechanism::from_name(&name).expect("only their names are taken"))
}

fn iterations() -> RangedI64ValueParser<u32> {
    let (least, most) = scram::ALLOWED_ITERATIONS.into_inner();
    clap::value_parser!(u32).range(i64::from(least)..=i64::from(most))
}

#[derive(Serialize)]
struct CreateReport {
    user: String,
    mechanisms: Vec<&'static str>,
    iterations: u32,
    /// Whether the user existed already.
    replaced: bool,
    /// Connections and streams that logged in with an earlier password, and soon close. Absent if not all
    /// brokers said.
    #[serde(skip_serializing_if = "Option::is_none")]
    open_connections: Option<u64>,
    /// Only a generated one.
    #[serde(skip_serializing_if = "Option::is_none")]
    password: Option<String>,
}

impl CreateArgs {
    /// Reads or generates the password, and derives its keys, which takes some milliseconds.
    pub fn with_password(mut self) -> CliResult<Self> {
        let password = password::obtain(&self.name, self.password_file.as_deref(), self.generate)?;
        self.keys = self.keys_of(&password)?;
        self.generated = self.generate.then_some(password);
        Ok(self)
    }

    fn mechanisms(&self) -> &[ScramMechanism] {
        if self.mechanisms.is_empty() { ScramMechanism::ALL } else { &self.mechanisms }
    }

    fn keys_of(&self, password: &str) -> CliResult<Vec<ScramRecord>> {
        // The shared salt tells the controller that these keys stand for one password.
        let salt = scram::salt(rand::random());
        let key = |mechanism: &ScramMechanism| {
            let made = scram::credential(*mechanism, password, salt.clone(), self.iterations);
            made.map(|credential| credential_to_proto(&self.name, &credential)).map_err(CliError::usage)
        };
        self.mechanisms().iter().map(key).collect()
    }

    /// Sets the new keys, and deletes those of the old password for all other mechanisms.
    fn request(&self, known: &[User]) -> AlterUsersRequest {
        let set = self.keys.clone();
        let is_old = |mechanism: i32| set.iter().all(|record| record.mechanism != mechanism);
        let old = known.iter().flat_map(|user| &user.credentials).filter(|old| is_old(old.mechanism));
        let delete =
            old.map(|old| ScramRemovedRecord { name: self.name.clone(), mechanism: old.mechanism }).collect();
        AlterUsersRequest { set, delete, finish_rotation: Vec::new() }
    }
}

pub async fn run(args: CreateArgs, context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    let known = admin.describe_users(vec![args.name.clone()]).await?;
    if !known.is_empty() && !args.replace {
        let message = format!(
            "user {} already exists: use `vltava users rotate` or --replace to change its password",
            one_line(&args.name)
        );
        return Err(CliError::new(Failure::Exists, message));
    }
    // Counted before the change, when none can have the new password.
    let open_connections = if known.is_empty() { None } else { count_logins(&admin, &args.name).await };
    super::alter(&admin, args.request(&known)).await?;
    let view = CreateReport {
        mechanisms: args.mechanisms().iter().map(|mechanism| mechanism.name()).collect(),
        iterations: args.iterations,
        replaced: !known.is_empty(),
        open_connections,
        password: args.generated.map(|password| password.to_string()),
        user: args.name,
    };
    output::print(context.format, &view, table)
}

/// `None` if it is not known, which is no reason to keep an old password.
async fn count_logins(admin: &Admin, user: &str) -> Option<u64> {
    let request = DescribeClientsRequest { user: user.to_owned(), ..Default::default() };
    let clients = admin.describe_clients(request).await.ok()?;
    clients.missing_brokers.is_empty().then_some(clients.logins)
}

fn table(view: &CreateReport) -> String {
    let user = one_line(&view.user);
    let closing = match view.open_connections {
        Some(0) => String::new(),
        Some(1) => " 1 open connection still uses it, and closes within a minute.".to_owned(),
        Some(count) => format!(" {count} open connections still use it, and close within a minute."),
        None => " Open connections that use it close within a minute.".to_owned(),
    };
    let done = match view.replaced {
        true => format!(
            "User {user} has another password. The old one is refused for each new login and gRPC call.{closing}"
        ),
        false => format!("Created user {user}."),
    };
    password::with_generated(&done, view.password.as_deref())
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use vltava_proto::v1::UserCredential;

    use super::super::UsersCommand;
    use super::*;
    use crate::args::{Cli, Command};

    fn parse(flags: &[&str]) -> Result<CreateArgs, String> {
        let args = ["vltava", "users", "create", "alice"].iter().chain(flags);
        match Cli::try_parse_from(args).map_err(|error| error.to_string())?.command {
            Command::Users(users) => match users.with_password().unwrap().command {
                UsersCommand::Create(args) => Ok(args),
                _ => panic!("it is another command"),
            },
            _ => panic!("it is another command"),
        }
    }

    #[test]
    fn the_request_has_keys_that_verify_the_password() {
        let args = parse(&["--generate"]).unwrap();
        let request = args.request(&[]);
        assert_eq!(request.set.len(), ScramMechanism::ALL.len());
        assert_eq!(request.set[0].salt, request.set[1].salt);
        let password = args.generated.as_ref().unwrap();
        for record in &request.set {
            let (_, made) = vltava_metadata::access::credential_from_proto(record).unwrap();
            let again = scram::credential(made.mechanism, password, made.salt.clone(), made.iterations);
            assert!(again == Ok(made), "a server can check the password by it");
        }
        assert!(!format!("{args:?}").contains(password.as_str()));
    }

    #[test]
    fn a_replaced_password_is_deleted_for_all_mechanisms() {
        let args = parse(&["--generate", "--mechanism", "scram-sha-512", "--iterations", "8192"]).unwrap();
        let credentials = ScramMechanism::ALL.iter().map(|mechanism| UserCredential {
            mechanism: mechanism.number().into(),
            iterations: 4096,
            ..Default::default()
        });
        let known = User { name: "alice".into(), credentials: credentials.collect() };
        let request = args.request(&[known]);
        let set: Vec<_> = request.set.iter().map(|record| (record.mechanism, record.iterations)).collect();
        assert_eq!(set, [(2, 8192)]);
        let deleted: Vec<_> = request.delete.iter().map(|record| record.mechanism).collect();
        assert_eq!(deleted, [1]);
    }

    #[test]
    fn flags_are_checked() {
        assert!(parse(&["--generate", "--mechanism", "PLAIN"]).unwrap_err().contains("SCRAM-SHA-256"));
        assert!(parse(&["--generate", "--iterations", "100"]).unwrap_err().contains("4096"));
        assert!(parse(&["--generate", "--password-file", "f"]).is_err());
    }
}
