//! ML-KEM and ML-DSA keys from `openssl genpkey` 3.5, with a seed and an expanded key.

use conclave_kms::{KeySpec, KeyUsage};
use conclave_proto::v1;

use crate::common::Service;
use crate::import_helpers::{AES, ImportParams, create_key, import, round_trip, send};

#[test]
fn a_key_with_a_seed_is_imported_if_the_expanded_key_matches() {
    let mut service = Service::new();
    for (name, spec, usage) in [
        ("ml-kem-512", KeySpec::MlKem512, KeyUsage::EncapsulateDecapsulate),
        ("ml-kem-1024", KeySpec::MlKem1024, KeyUsage::EncapsulateDecapsulate),
        ("ml-dsa-44", KeySpec::MlDsa44, KeyUsage::SignVerify),
        ("ml-dsa-87", KeySpec::MlDsa87, KeyUsage::SignVerify),
    ] {
        let path = format!("{}/tests/vectors/openssl-3.5-{name}", env!("CARGO_MANIFEST_DIR"));
        let [pkcs8, spki] = ["p8", "spki"].map(|it| std::fs::read(format!("{path}.{it}")).unwrap());
        let key = create_key(&mut service, spec, usage);
        let params = ImportParams::new(&mut service, &key, AES);

        let mut mismatched = pkcs8.clone();
        *mismatched.last_mut().unwrap() ^= 1;
        let refused = import(&mut service, &params.request(&mismatched)).unwrap_err();
        assert!(refused.contains("inconsistent"), "{name}: {refused}");

        import(&mut service, &params.request(&pkcs8)).unwrap();
        round_trip(&mut service, spec, usage, &key, None).unwrap();
        let request = v1::GetPublicKeyRequest { key_id: key, ..Default::default() };
        let public: v1::GetPublicKeyResponse = send(&mut service, "uma", request).unwrap();
        assert_eq!(public.public_key, spki, "{name}");
    }
}
