//! Follows the types of a schema through expressions that yield JSON, and warns where they are lost.

use super::{Binder, Operand, Origin, Type};
use crate::syntax::ExprKind;
use crate::text::is_one_of;

/// These yield one of their arguments.
const CHOOSING_FUNCTIONS: &str = "coalesce if ifnull iif json json_pretty";
/// These leave the other members of their first argument in place.
const EDITING_FUNCTIONS: &str = "json_insert json_remove json_replace json_set";
const BUILDING_FUNCTIONS: &str = "json_array json_group_array json_group_object json_object";

/// What is known about the typed members of a JSON text.
#[derive(Default)]
pub(super) struct Document {
    pub origin: Option<Origin>,
    pub has_untraced_types: bool,
}

impl Binder<'_> {
    fn has_typed_members(&self, of_type: &Type) -> bool {
        of_type.has_untraced_types
            || matches!(&of_type.origin, Some(Origin::Json { topic, path }) if self.topics[*topic].sample.has_types_within(path))
    }

    /// Describes the result of an expression with these operands.
    pub fn document(&self, kind: &ExprKind, operands: &[Operand]) -> Document {
        let (name, operands) = match kind {
            ExprKind::Call { name, arguments } => (name.as_str(), &operands[..*arguments]),
            ExprKind::Case | ExprKind::CaseOf => ("iif", operands),
            _ => return Document::default(),
        };
        let mut typed = operands.iter().map(|it| &it.of_type).filter(|it| self.has_typed_members(it));
        let is_untraced = operands.iter().any(|it| it.of_type.has_untraced_types);
        let adds_types =
            |it: &Operand| it.of_type.profile.value_type.is_some() || self.has_typed_members(&it.of_type);
        match operands {
            _ if is_one_of(name, CHOOSING_FUNCTIONS) => {
                Document { origin: typed.find_map(|it| it.origin.clone()), has_untraced_types: is_untraced }
            }
            _ if name == "json_patch" => Document {
                origin: typed.next_back().and_then(|it| it.origin.clone()),
                has_untraced_types: is_untraced || typed.next().is_some(),
            },
            [first, rest @ ..] if is_one_of(name, EDITING_FUNCTIONS) => Document {
                origin: first.of_type.origin.clone().filter(|_| self.has_typed_members(&first.of_type)),
                has_untraced_types: is_untraced || rest.iter().any(adds_types),
            },
            _ => Document {
                origin: None,
                has_untraced_types: is_one_of(name, BUILDING_FUNCTIONS) && operands.iter().any(adds_types),
            },
        }
    }

    /// Whether `member`, which is taken from `document`, can have types that the binder does not know.
    pub fn loses_types(&self, document: &Type, member: &Type) -> bool {
        member.profile.value_type.is_none()
            && (document.has_untraced_types || (member.origin.is_none() && self.has_typed_members(document)))
    }

    pub fn warn_of_lost_types(&self, document: &Type, member: &Type) {
        if self.loses_types(document, member) {
            self.run.warn("the types of the schema do not follow computed paths, json_tree or newly built JSON, so decimals there are text and times are plain values: use a literal path on the record, or a cast");
        }
    }
}
