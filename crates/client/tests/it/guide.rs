//! The manual shows the example that the crate's doc test compiles.

#[test]
fn the_guide_has_the_example_of_the_crate() {
    let example = include_str!("../../src/lib.rs").split("//! ```\n").nth(1).unwrap();
    let code = example.replace("//! ", "").replace("//!", "");
    assert!(code.contains("Client::from_env"), "{code}");
    let guide = include_str!("../../../../docs/guides/aws-clients.md");
    assert!(guide.contains(&format!("```rust\n{code}```\n")), "the guide lacks:\n{code}");
}
