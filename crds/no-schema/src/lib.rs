//! Derive macros that let `cargo quickstart` compile the custom resources without kube and schemars.

use proc_macro::TokenStream;

/// Accepts the attributes of `KubeSchema` and `JsonSchema`, and generates nothing.
#[proc_macro_derive(NoSchema, attributes(schemars, x_kube))]
pub fn no_schema(_: TokenStream) -> TokenStream {
    TokenStream::new()
}

/// Defines the resource `Kind` for the struct `KindSpec`.
#[proc_macro_derive(CustomResource, attributes(kube))]
pub fn custom_resource(item: TokenStream) -> TokenStream {
    let mut tokens = item.into_iter().map(|token| token.to_string());
    let kind = tokens.find_map(|token| token.strip_suffix("Spec").map(str::to_owned)).unwrap_or_default();
    let code = format!(
        "/// The custom resource.
        pub type {kind} = kube::Object<{kind}Spec, {kind}Status>;
        impl kube::CustomResourceExt for {kind} {{ const KIND: &str = {kind:?}; }}"
    );
    code.parse().unwrap_or_default()
}
