//! Turns the requests that change the registry into authorised commands.

use vltava_access::Operation;
use vltava_registry::{Deletion, Error, Mode, Subject, VersionSelector};

use super::{Handler, Outcome};
use crate::bodies::{ConfigBody, parse_mode};
use crate::command::{Command, Stage};
use crate::permissions::{require, require_for_second_context, require_on_cluster};
use crate::registration::RegisterCommand;

impl Handler<'_> {
    async fn preview(self, command: Command) -> Result<Outcome, Error> {
        let plan = command.plan(self.analyzer(), Stage::Preview).await?;
        Ok(if plan.records.is_empty() {
            Outcome::Response(plan.response)
        } else {
            Outcome::Write(Box::new(command))
        })
    }

    fn authorised(self, operation: Operation, subject: &Subject) -> Result<Subject, Error> {
        let subject = self.registry.resolve_alias(subject);
        require(self.caller, operation, &subject)?;
        Ok(subject)
    }

    fn deletion(self) -> Deletion {
        if self.target.query.flag("permanent") { Deletion::Hard } else { Deletion::Soft }
    }

    pub(super) async fn register(self, subject: &Subject) -> Result<Outcome, Error> {
        let subject = self.authorised(Operation::Write, subject)?;
        require_for_second_context(self.caller, self.registry, &subject)?;
        let _permit = self.workers.parsing_permit().await;
        let body = self.schema_body()?;
        let normalize = self.target.query.flag("normalize");
        self.preview(Command::Register(RegisterCommand { subject, body, normalize, dialect: self.dialect }))
            .await
    }

    pub(super) async fn delete_subject(self, subject: &Subject) -> Result<Outcome, Error> {
        let subject = self.authorised(Operation::Delete, subject)?;
        self.preview(Command::DeleteSubject { subject, deletion: self.deletion() }).await
    }

    pub(super) async fn delete_version(
        self,
        subject: &Subject,
        selector: VersionSelector,
    ) -> Result<Outcome, Error> {
        let subject = self.authorised(Operation::Delete, subject)?;
        let deletion = self.deletion();
        let version = match selector {
            VersionSelector::Number(number) => number,
            VersionSelector::Latest => {
                self.registry.select(&subject, selector, deletion.visibility())?.number
            }
        };
        self.preview(Command::DeleteVersion { subject, version, deletion }).await
    }

    pub(super) async fn delete_context(self, context: &str) -> Result<Outcome, Error> {
        require_on_cluster(self.caller, Operation::AlterConfigs)?;
        self.preview(Command::DeleteContext { context: context.to_owned() }).await
    }

    pub(super) async fn update_config(self, scope: &Subject) -> Result<Outcome, Error> {
        require(self.caller, Operation::AlterConfigs, scope)?;
        let update = ConfigBody::parse(self.body)?;
        // An alias redirects other users' registrations and deletions to its target.
        if let Some(alias) = update.to_config()?.alias.filter(|alias| !alias.is_empty()) {
            require(self.caller, Operation::AlterConfigs, &Subject::new(&alias))?;
        }
        self.preview(Command::UpdateConfig { scope: scope.clone(), update }).await
    }

    pub(super) async fn delete_config(self, scope: &Subject) -> Result<Outcome, Error> {
        require(self.caller, Operation::AlterConfigs, scope)?;
        self.preview(Command::DeleteConfig { scope: scope.clone() }).await
    }

    pub(super) async fn set_mode(self, scope: &Subject) -> Result<Outcome, Error> {
        require(self.caller, Operation::AlterConfigs, scope)?;
        let mode = parse_mode(self.body)?;
        // An import chooses its ids, so it can exhaust or reuse those of all other subjects.
        if mode == Mode::Import {
            require_on_cluster(self.caller, Operation::AlterConfigs)?;
        }
        self.preview(Command::SetMode {
            scope: scope.clone(),
            mode,
            is_forced: self.target.query.flag("force"),
        })
        .await
    }

    pub(super) async fn delete_mode(self, scope: &Subject) -> Result<Outcome, Error> {
        require(self.caller, Operation::AlterConfigs, scope)?;
        self.preview(Command::DeleteMode { scope: scope.clone() }).await
    }
}
