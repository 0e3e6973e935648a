//! Compiles the `.proto` files with a compiler written in Rust, so that users need no `protoc`.

use std::path::PathBuf;

use heck::ToSnakeCase;
use prost_build::{Comments, Config, Service, ServiceGenerator};

const REAUTHENTICATION_FIELD: i32 = 1000;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "record",
        "common",
        "client",
        "admin",
        "groups",
        "transactions",
        "subscribe",
        "share",
        "dead_letters",
        "schedule",
        "schema_registry",
        "queue",
        "producer",
        "replica",
        "controller",
        "raft",
        "diagnostics",
        "access",
        "condition",
        "activity",
        "backup",
        "remote_store",
        "mirror_admin",
        "healing",
    ]
    .map(|name| format!("proto/vltava/v1/{name}.proto"));
    let files = [&files[..], &["proto/vltava/pubsub/v1/pubsub.proto".to_owned()]].concat();
    for file in &files {
        println!("cargo:rerun-if-changed={file}");
    }
    let mut descriptors = protox::compile(&files, ["proto"])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?).join("descriptors.bin");
    std::fs::write(&out, prost::Message::encode_to_vec(&descriptors))?;
    for message in descriptors.file.iter_mut().flat_map(|file| &mut file.message_type) {
        // These fields never reach the code of a stream: see `src/reauthentication.rs`.
        if let Some(field) = message.field.pop_if(|field| field.number() == REAUTHENTICATION_FIELD) {
            // An optional field is described as the last oneof.
            message.oneof_decl.pop_if(|_| field.proto3_optional());
        }
    }
    let tonic = tonic_prost_build::configure().codec_path("crate::codec::SizedCodec").service_generator();
    Config::new()
        .service_generator(Box::new(Stubs { tonic }))
        .bytes(["."])
        // Decoded one record at a time: see `src/plain.rs`.
        .extern_path(".vltava.v1.PlainRecords", "crate::plain::PlainRecords")
        .extern_path(".vltava.pubsub.v1.PublishRequest", "crate::pubsub::PublishRequest")
        .extern_path(".vltava.pubsub.v1.Record", "crate::v1::Record")
        .extern_path(".vltava.pubsub.v1.Header", "crate::v1::Header")
        // Printed without their secrets: see `src/secrets.rs`.
        .skip_debug([".vltava.v1.ScramRecord", ".vltava.v1.OldPassword", ".vltava.v1.LoginSecretRecord"])
        .compile_fds(descriptors)?;
    Ok(())
}

/// Generates the stubs of a service with streams by tonic, and those of the others by the macro in `src/unary.rs`.
struct Stubs {
    tonic: Box<dyn ServiceGenerator>,
}

impl ServiceGenerator for Stubs {
    fn generate(&mut self, service: Service, code: &mut String) {
        if service.methods.iter().any(|method| method.client_streaming || method.server_streaming) {
            return self.tonic.generate(service, code);
        }
        let Service { name, package, proto_name, comments, methods, .. } = service;
        let module = name.to_snake_case();
        *code += &format!(
            "crate::unary::service! {{\n{}{name} = \"{package}.{proto_name}\", {module}_client::{name}Client, \
             {module}_server::{name}Server;\n",
            doc(&comments)
        );
        for method in methods {
            *code += &format!(
                "{}{} = \"/{package}.{proto_name}/{}\", {} -> {};\n",
                doc(&method.comments),
                method.name,
                method.proto_name,
                method.input_type,
                method.output_type
            );
        }
        *code += "}\n";
    }

    fn finalize(&mut self, code: &mut String) {
        self.tonic.finalize(code);
    }

    fn finalize_package(&mut self, package: &str, code: &mut String) {
        self.tonic.finalize_package(package, code);
    }
}

fn doc(comments: &Comments) -> String {
    let mut text = String::new();
    comments.append_with_indent(0, &mut text);
    text
}
