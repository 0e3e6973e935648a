//! Compiles `.proto` texts to descriptors. It opens no file.
//!
//! Options that do not affect decoding are removed first. Registries accept options that are neither imported nor defined,
//! and Connect's converter relies on that.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use prost_reflect::FileDescriptor;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto, UninterpretedOption,
};
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::{built_in, tokens};
use crate::codec::{InvalidSchema, SchemaTexts};

const MAIN_FILE: &str = "<schema>";
/// The parser recurses.
const NESTING_MAX: usize = 64;

/// What the texts say and the descriptors do not. Messages and fields are identified by their full names.
#[derive(Default)]
pub struct SourceFacts {
    /// The entry types of `map` fields, as opposed to entry types that the text declares.
    pub generated_messages: BTreeSet<String>,
    /// Fields for which an edition's feature selects implicit presence.
    pub implicit_fields: BTreeSet<String>,
    missing_imports: Vec<String>,
}

pub struct Compilation {
    pub file: FileDescriptor,
    pub facts: SourceFacts,
}

struct Resolver {
    texts: BTreeMap<String, String>,
    facts: Rc<RefCell<SourceFacts>>,
}

pub fn compile(schema: &SchemaTexts) -> Result<Compilation, InvalidSchema> {
    let mut texts: BTreeMap<_, _> =
        schema.references.iter().map(|file| (file.name.clone(), file.text.clone())).collect();
    texts.insert(MAIN_FILE.to_owned(), schema.text.clone());
    if texts.values().any(|text| tokens::nesting(text) > NESTING_MAX) {
        return Err(InvalidSchema::new(format!("it is nested more than {NESTING_MAX} levels deep")));
    }
    let facts = Rc::new(RefCell::new(SourceFacts::default()));
    let mut compiler = protox::Compiler::with_file_resolver(Resolver { texts, facts: facts.clone() });
    if let Err(error) = compiler.open_file(MAIN_FILE) {
        // Only the debug format has the line and column.
        let reason = if error.is_parse() { format!("{error:?}") } else { error.to_string() };
        let missing = facts.take().missing_imports.join(", ");
        let hint =
            if missing.is_empty() { missing } else { format!("; imports that were not found: {missing}") };
        return Err(InvalidSchema::new(reason + &hint));
    }
    let file = compiler
        .descriptor_pool()
        .get_file_by_name(MAIN_FILE)
        .ok_or_else(|| InvalidSchema::new("it is empty"))?;
    Ok(Compilation { file, facts: facts.take() })
}

impl FileResolver for Resolver {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if let Ok(file) = GoogleFileResolver::new().open_file(name) {
            return Ok(file);
        }
        let mut facts = self.facts.borrow_mut();
        let text = self.texts.get(name).cloned().or_else(|| built_in::text(name)).unwrap_or_else(|| {
            // Many imports only define options. If this one defines a type, the compiler reports that type.
            facts.missing_imports.push(name.to_owned());
            String::new()
        });
        let text = tokens::with_extension_ranges(&tokens::edition_as_proto2(&text).unwrap_or(text));
        let mut file = File::from_source(name, &text)?.file_descriptor_proto().clone();
        facts.strip_file(&mut file);
        Ok(File::from_file_descriptor_proto(file))
    }
}

impl SourceFacts {
    fn strip_file(&mut self, file: &mut FileDescriptorProto) {
        let is_implicit = file.options.take().and_then(|options| is_implicit(&options.uninterpreted_option));
        let package = file.package().to_owned();
        file.service.clear();
        file.source_code_info = None;
        file.extension.iter_mut().for_each(|field| field.options = None);
        file.enum_type.iter_mut().for_each(strip_enum);
        for message in &mut file.message_type {
            self.strip_message(message, &package, is_implicit.unwrap_or(false));
        }
    }

    fn strip_message(&mut self, message: &mut DescriptorProto, scope: &str, is_file_implicit: bool) {
        let name =
            if scope.is_empty() { message.name().to_owned() } else { format!("{scope}.{}", message.name()) };
        if let Some(options) = &mut message.options {
            // The parser leaves a declared option uninterpreted.
            if options.map_entry() {
                self.generated_messages.insert(name.clone());
            }
            options.uninterpreted_option.retain(|option| {
                is_named(option, "map_entry") || is_named(option, "message_set_wire_format")
            });
        }
        for field in &mut message.field {
            let is_implicit =
                field.options.take().and_then(|options| is_implicit(&options.uninterpreted_option));
            if is_implicit.unwrap_or(is_file_implicit) {
                self.implicit_fields.insert(format!("{name}.{}", field.name()));
            }
            // The output has the declared names, so names that collide in camel case are harmless.
            field.json_name = field.name.clone();
        }
        message.extension.iter_mut().for_each(|field| field.options = None);
        message.extension_range.iter_mut().for_each(|range| range.options = None);
        message.oneof_decl.iter_mut().for_each(|oneof| oneof.options = None);
        message.enum_type.iter_mut().for_each(strip_enum);
        for nested in &mut message.nested_type {
            self.strip_message(nested, &name, is_file_implicit);
        }
    }
}

fn strip_enum(declared: &mut EnumDescriptorProto) {
    if let Some(options) = &mut declared.options {
        options.uninterpreted_option.retain(|option| is_named(option, "allow_alias"));
    }
    declared.value.iter_mut().for_each(|value| value.options = None);
}

fn is_named(option: &UninterpretedOption, name: &str) -> bool {
    option.name.iter().all(|part| !part.is_extension)
        && option.name.iter().map(|part| part.name_part.as_str()).eq(name.split('.'))
}

/// Returns `None` if the options do not set the presence.
fn is_implicit(options: &[UninterpretedOption]) -> Option<bool> {
    options.iter().find_map(|option| {
        if is_named(option, "features") && option.aggregate_value().contains("field_presence") {
            return Some(option.aggregate_value().contains("IMPLICIT"));
        }
        is_named(option, "features.field_presence").then(|| option.identifier_value() == "IMPLICIT")
    })
}
