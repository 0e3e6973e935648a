//! Turns the requests that change the registry into authorised commands.

use vltava_access::Operation;
use vltava_registry::{Deletion, Error, Mode, Subject, VersionSelector, Visibility};

use super::{Handler, Outcome};
use crate::bodies::{ConfigBody, parse_mode};
use crate::command::{Command, Stage};
use crate::permissions::{
    require, require_because, require_for_second_context, require_on_cluster, require_read,
};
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
        let subject = self.registry.resolve_alias(subject);
        let is_alter_required = self.caller.store.is_alter_required();
        if is_alter_required {
            // Serializers register by default. For an existing schema that is only a lookup, which must keep working.
            require_read(self.caller, &subject)?;
        } else {
            require(self.caller, Operation::Write, &subject)?;
        }
        require_for_second_context(self.caller, self.registry, &subject)?;
        let _permit = self.workers.parsing_permit().await;
        let body = self.schema_body()?;
        let query = &self.target.query;
        let is_forced = query.flag("force");
        let format = query.text("format").filter(|format| !format.is_empty());
        if format.is_some_and(|format| format.eq_ignore_ascii_case("resolved")) {
            // A request without a text takes the references of the latest version.
            let latest = self.registry.latest(&subject, Visibility::Live).filter(|_| body.text().is_none());
            let references = latest.map(|latest| &latest.schema.references).or(body.references.as_ref());
            self.require_dependencies(subject.context(), references.map_or(&[], Vec::as_slice))?;
        }
        let command = RegisterCommand {
            subject: subject.clone(),
            body,
            normalize: query.flag("normalize"),
            dialect: self.dialect,
            is_forced,
            format: format.map(str::to_owned),
        };
        let outcome = self.preview(Command::Register(command)).await?;
        if matches!(outcome, Outcome::Write(_)) {
            if is_alter_required {
                let reason = "The schema is new, and schema.registry.register.requires.alter is set";
                require_because(self.caller, Operation::Alter, &subject, reason)?;
            }
            if is_forced {
                require_because(
                    self.caller,
                    Operation::AlterConfigs,
                    &subject,
                    "force=true bypasses the compatibility level",
                )?;
            }
        }
        Ok(outcome)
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
        self.preview(Command::UpdateConfig { scope: scope.clone(), update, has_field_validation: true }).await
    }

    pub(super) async fn delete_config(self, scope: &Subject) -> Result<Outcome, Error> {
        require(self.caller, Operation::AlterConfigs, scope)?;
        self.preview(Command::DeleteConfig { scope: scope.clone() }).await
    }

    pub(super) async fn set_mode(self, scope: &Subject) -> Result<Outcome, Error> {
        require(self.caller, Operation::AlterConfigs, scope)?;
        let Some(mode) = parse_mode(self.body)? else {
            return self.preview(Command::ClearMode { scope: scope.clone() }).await;
        };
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
        if scope.is_context() && self.target.query.flag("recursive") {
            for subject in self.registry.scopes_with_mode(scope.context()) {
                require(self.caller, Operation::AlterConfigs, subject)?;
            }
            return self.preview(Command::DeleteModesIn { context: scope.clone() }).await;
        }
        self.preview(Command::DeleteMode { scope: scope.clone() }).await
    }
}
