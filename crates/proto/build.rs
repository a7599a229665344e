//! Compiles the protos with protox, so the build needs no protoc. Adds the JSON form of the AWS API
//! to the messages of the key service. Also generates the API reference, which
//! `examples/reference.rs` copies to docs/api.md.

use std::error::Error;
use std::path::Path;
use std::{env, fs};

use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use tonic_prost_build::Builder;

use crate::names::{KMS, is_date, json_name, map_entry};

#[path = "build/default_methods.rs"]
mod default_methods;
#[path = "build/names.rs"]
mod names;
#[path = "build/operations.rs"]
mod operations;
#[path = "build/reference.rs"]
mod reference;
#[path = "build/schema.rs"]
mod schema;

/// Holds every service that nodes offer to each other.
const PEER: &str = "conclave/peer/v1/peer.proto";

const FILES: [&str; 18] = [
    "conclave/audit/v1/audit.proto",
    "conclave/store/v1/store.proto",
    "conclave/record/v1/record.proto",
    "conclave/raft/v1/raft.proto",
    PEER,
    KMS,
    "conclave/v1/cluster.proto",
    "conclave/v1/backup.proto",
    "conclave/v1/aws.proto",
    "conclave/record/v1/account.proto",
    "conclave/record/v1/drill.proto",
    "conclave/record/v1/certificate.proto",
    "conclave/record/v1/erasure.proto",
    "conclave/record/v1/identity.proto",
    "conclave/v1/drill.proto",
    "conclave/v1/standby.proto",
    "conclave/seal/v1/seal.proto",
    "conclave/link/v1/link.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new("../../proto");
    println!("cargo:rerun-if-changed={}", root.display());
    println!("cargo:rerun-if-changed=build");
    println!("cargo:rerun-if-changed=build.rs");
    let set = protox::compile(FILES, [root])?;
    let builder = tonic_prost_build::configure()
        .bytes(".conclave.raft.v1")
        .bytes(".conclave.store.v1.Command")
        .btree_map(".conclave.v1")
        .skip_debug(SECRET_BEARING.iter().copied());
    let out = env::var("OUT_DIR")?;
    let out = Path::new(&out);
    fs::write(out.join("operations.rs"), operations::macros(&set))?;
    fs::write(out.join("peer_methods.rs"), peer_methods(&set))?;
    fs::write(out.join("redacted.rs"), redacted_debug())?;
    fs::write(out.join("api.md"), reference::page(&set))?;
    fs::write(out.join("schema.rs"), schema::table(&set))?;
    json(builder, &set).compile_fds(set)?;
    let api = out.join("conclave.v1.rs");
    fs::write(&api, default_methods::add(&fs::read_to_string(&api)?))?;
    Ok(())
}

/// The path of each method that nodes offer to each other, as one constant.
fn peer_methods(set: &FileDescriptorSet) -> String {
    let mut paths = String::new();
    for file in set.file.iter().filter(|file| file.name() == PEER) {
        for service in &file.service {
            for method in &service.method {
                let (package, service, method) = (file.package(), service.name(), method.name());
                paths.push_str(&format!("\"/{package}.{service}/{method}\",\n"));
            }
        }
    }
    format!(
        "/// The gRPC path of each method that nodes offer to each other.\n\
         pub const PEER_METHODS: &[&str] = &[\n{paths}];\n"
    )
}

/// Adds serde attributes to the messages and fields of the key service.
fn json(mut builder: Builder, set: &FileDescriptorSet) -> Builder {
    // The AWS API has no operation on roles, residency, links, certificates or stored keys, and no
    // batches.
    let own = ["_roles.proto", "_residency.proto", "_links.proto"];
    let is_own = |name: &str| own.iter().any(|end| name.ends_with(end));
    let has_json = |name: &str| name.starts_with("conclave/v1/kms") && !is_own(name);
    let files = set.file.iter().filter(|file| has_json(file.name()));
    let messages = files.flat_map(|file| &file.message_type);
    let is_own_message = |name: &str| name.starts_with("Batch") || name.contains("StoredKey");
    for message in messages.filter(|message| !is_own_message(message.name())) {
        let path = format!(".conclave.v1.{}", message.name());
        builder = builder
            .type_attribute(&path, "#[derive(serde::Serialize, serde::Deserialize)]")
            .type_attribute(&path, "#[serde(default)]");
        for field in &message.field {
            let path = format!("{path}.{}", field.name());
            builder = builder.field_attribute(path, json_field(message, field));
        }
    }
    builder
}

/// Returns the serde attribute for the conventions of AWS KMS: upper camel case, blobs in base64,
/// dates in seconds, and `null` as an absent value. An empty list is left out, unless the proto
/// gives the list an explicit `json_name`.
fn json_field(message: &DescriptorProto, field: &FieldDescriptorProto) -> String {
    let Some(name) = json_name(field) else { return "#[serde(skip)]".to_owned() };
    let written_out = field.json_name() == name;
    let repeated = field.label() == Label::Repeated;
    let is_map = map_entry(message, field).is_some();
    let date = is_date(field);
    let with = match (field.proto3_optional(), field.r#type()) {
        (true, _) if date => Some("optional_date"),
        (true, _) => None,
        (false, Type::Message) if is_map => Some("pairs"),
        (false, Type::Message) => None,
        (false, Type::Bytes) => Some("blob"),
        (false, _) if date => Some("date"),
        (false, _) => Some("or_default"),
    };
    let absent = match field.r#type() {
        _ if field.proto3_optional() => Some("Option::is_none"),
        // A key that waits for the deletion of its replicas has no date yet.
        _ if field.name() == "deletion_date_ms" => Some("crate::json::date::is_unset"),
        _ if is_map => Some("std::collections::BTreeMap::is_empty"),
        _ if repeated && !written_out => Some("Vec::is_empty"),
        Type::Message if !repeated => Some("Option::is_none"),
        _ => None,
    };
    let object = match field.r#type() {
        Type::Message if is_map => None,
        Type::Message if repeated => Some("objects"),
        Type::Message => Some("object"),
        _ => None,
    };
    let object = object
        .map(|object| format!(", deserialize_with = \"crate::json::{object}\""))
        .unwrap_or_default();
    let with = with.map(|with| format!(", with = \"crate::json::{with}\"")).unwrap_or_default();
    let absent = absent.map(|is| format!(", skip_serializing_if = \"{is}\"")).unwrap_or_default();
    format!("#[serde(rename = \"{name}\"{with}{object}{absent})]")
}

/// The source code of a `Debug` without contents for each message in [`SECRET_BEARING`].
fn redacted_debug() -> String {
    let mut code = String::new();
    for name in SECRET_BEARING {
        // `lib.rs` exports `.conclave.record.v1.Key` as `record::Key`, and `.conclave.v1` as `v1`.
        let path = name.trim_start_matches(".conclave.").replace(".v1.", ".").replace('.', "::");
        code += &format!(
            "impl std::fmt::Debug for {path} {{
                fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {{
                    f.write_str(\"{path} {{ .. }}\")
                }}
            }}\n"
        );
    }
    code
}

/// Messages that can hold a secret, and therefore get a redacted `Debug`.
const SECRET_BEARING: &[&str] = &[
    ".conclave.record.v1.Totp",
    ".conclave.record.v1.IssuingCa",
    ".conclave.record.v1.Issuer",
    ".conclave.record.v1.Session",
    ".conclave.record.v1.KeyStore",
    ".conclave.v1.CreateCustomKeyStoreRequest",
    ".conclave.v1.UpdateCustomKeyStoreRequest",
    ".conclave.v1.PutIssuerRequest",
    ".conclave.v1.AssumeRoleWithWebIdentityRequest",
    ".conclave.v1.AssumeRoleWithWebIdentityResponse",
    ".conclave.v1.CreateEnrolmentTokenResponse",
    ".conclave.v1.EnrollMfaResponse",
    ".conclave.v1.VerifyMfaRequest",
    ".conclave.record.v1.AccessKey",
    ".conclave.v1.CreateAccessKeyResponse",
    ".conclave.v1.AwsRequest",
    ".conclave.v1.AwsResponse",
    ".conclave.v1.JoinedRequest",
    ".conclave.v1.JoinedCall",
    ".conclave.v1.JoinedResult",
    ".conclave.record.v1.SecretKey",
    ".conclave.record.v1.Key",
    ".conclave.record.v1.BackingKey",
    ".conclave.record.v1.Tag",
    ".conclave.record.v1.Alias",
    ".conclave.record.v1.KeyPolicy",
    ".conclave.record.v1.Grant",
    ".conclave.record.v1.ResidencyRule",
    ".conclave.record.v1.NewReplica",
    ".conclave.record.v1.ReplicaTag",
    ".conclave.record.v1.StoredKey",
    ".conclave.record.v1.StoredKeyAttribute",
    ".conclave.link.v1.SharedVersion",
    ".conclave.seal.v1.OperatorShare",
    ".conclave.seal.v1.Enrolment",
    ".conclave.seal.v1.RootKey",
    ".conclave.seal.v1.JoinToken",
    ".conclave.v1.InitShares",
    ".conclave.v1.NewOperatorShares",
    ".conclave.v1.UnsealRequest",
    ".conclave.v1.Tag",
    ".conclave.v1.TagFilter",
    ".conclave.v1.CreateKeyRequest",
    ".conclave.v1.KeyMetadata",
    ".conclave.v1.BatchRequest",
    ".conclave.v1.BatchResponse",
    ".conclave.v1.EncryptRequest",
    ".conclave.v1.DecryptRequest",
    ".conclave.v1.DecryptResponse",
    ".conclave.v1.ReEncryptRequest",
    ".conclave.v1.GenerateDataKeyRequest",
    ".conclave.v1.GenerateDataKeyResponse",
    ".conclave.v1.GenerateDataKeyWithoutPlaintextRequest",
    ".conclave.v1.GenerateDataKeyPairRequest",
    ".conclave.v1.GenerateDataKeyPairResponse",
    ".conclave.v1.GenerateDataKeyPairWithoutPlaintextRequest",
    ".conclave.v1.GenerateRandomResponse",
    ".conclave.v1.SignRequest",
    ".conclave.v1.VerifyRequest",
    ".conclave.v1.GenerateMacRequest",
    ".conclave.v1.VerifyMacRequest",
    ".conclave.v1.DeriveSharedSecretResponse",
    ".conclave.v1.EncapsulateResponse",
    ".conclave.v1.DecapsulateResponse",
    ".conclave.v1.UpdateKeyDescriptionRequest",
    ".conclave.v1.GetParametersForImportResponse",
    ".conclave.v1.ImportKeyMaterialRequest",
    ".conclave.v1.ImportTransitKeyRequest",
    ".conclave.v1.UntagResourceRequest",
    ".conclave.v1.GrantConstraints",
    ".conclave.v1.ReplicateKeyRequest",
    ".conclave.v1.CreateStoredKeyRequest",
    ".conclave.v1.GetStoredKeyResponse",
    ".conclave.audit.v1.Entry",
    ".conclave.audit.v1.AccessCheck",
    ".conclave.audit.v1.ConditionValue",
    ".conclave.audit.v1.Approval",
    ".conclave.audit.v1.Opening",
    ".conclave.audit.v1.Pair",
];
