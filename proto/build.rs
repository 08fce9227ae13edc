//! Compiles the .proto files without a protoc binary, and creates the clients, the servers and the table of rpcs from them.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use prost_build::{Method, Service, ServiceGenerator};
use protox::prost_reflect::{DescriptorPool, Kind, MethodDescriptor, Value};

const HOST: &str = "rswarm.host.Host";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "types",
        "roles",
        "stacks",
        "stack_plan",
        "routes",
        "results",
        "control",
        "tokens",
        "logins",
        "policies",
        "follows",
        "receivers",
        "audit",
        "usage",
        "problems",
        "reboots",
        "volumes",
        "copies",
        "dispatch",
        "host",
        "images",
        "ca",
        "raft",
    ]
    .map(|name| format!("rswarm/{name}.proto"));
    for file in &files {
        println!("cargo:rerun-if-changed={file}");
    }
    let mut compiler = protox::Compiler::new(["."])?;
    compiler.include_imports(true).open_files(&files)?;
    let table = rpcs(&compiler.descriptor_pool())?;
    let out = std::env::var("OUT_DIR")?;
    let out = Path::new(&out);
    std::fs::write(out.join("authz_table.rs"), table)?;
    std::fs::write(out.join("host_rpc.rs"), host_rpcs(&compiler.descriptor_pool())?)?;
    prost_build::Config::new()
        .btree_map(["."])
        // Few services have these options, and each message about a task would grow by their size.
        .boxed(".rswarm.types.ContainerSpec.options")
        // The messages to thousands of nodes share these bytes.
        .bytes([".rswarm.dispatch.Part", ".rswarm.dispatch.PartList"])
        .service_generator(Box::new(RpcGenerator {
            pool: compiler.descriptor_pool(),
            messages: BTreeSet::new(),
        }))
        .compile_fds(compiler.file_descriptor_set())?;
    for entry in std::fs::read_dir(out)? {
        let file = entry?.path();
        let code = std::fs::read_to_string(&file)?;
        // No message is the key of a map, and prost has no setting for this derive.
        std::fs::write(&file, code.replace("Hash, ::prost::", "::prost::"))?;
    }
    Ok(())
}

/// Writes the clients and servers. They leave all work to `src/rpc.rs`.
struct RpcGenerator {
    pool: DescriptorPool,
    /// The messages that implement `WireMessage` already.
    messages: BTreeSet<String>,
}

impl RpcGenerator {
    fn wire_message(&mut self, proto_type: &str, rust_type: &str, is_streamed: bool) -> String {
        if !self.messages.insert(proto_type.to_owned()) {
            return String::new();
        }
        let message = self.pool.get_message_by_name(proto_type.trim_start_matches('.'));
        let has_bytes =
            message.is_some_and(|message| message.fields().any(|field| field.kind() == Kind::Bytes));
        let bulk = if is_streamed && has_bytes { ", bulk" } else { "" };
        format!("crate::codec::wire_message!({rust_type}{bulk});\n")
    }
}

impl ServiceGenerator for RpcGenerator {
    fn generate(&mut self, service: Service, code: &mut String) {
        let (name, module) = (&service.name, service.name.to_lowercase());
        let full_name = format!("{}.{}", service.package, service.proto_name);
        let (mut calls, mut handlers, mut arms) = (String::new(), String::new(), String::new());
        for method in &service.methods {
            *code += &self.wire_message(
                &method.input_proto_type,
                &method.input_type,
                method.client_streaming,
            );
            *code += &self.wire_message(
                &method.output_proto_type,
                &method.output_type,
                method.server_streaming,
            );
            let path = format!("/{full_name}/{}", method.proto_name);
            calls += &client_method(method, &path);
            handlers += &trait_method(method);
            arms += &dispatch_arm(method, &path);
        }
        *code += &format!(
            "pub mod {module}_client {{
                use crate::rpc::*;
                client!({name}Client);
                impl<T: CallTransport> {name}Client<T> {{ {calls} }}
            }}
            pub mod {module}_server {{
                use crate::rpc::*;
                use tonic::body::Body;
                use tonic::codegen::{{Arc, Context, Poll, http}};
                pub trait {name}: Send + Sync + 'static {{ {handlers} }}
                server!({name}Server, {name}, {full_name:?});
                impl<T: {name}> {name}Server<T> {{
                    fn dispatch(&self, request: http::Request<Body>) -> HttpReply {{
                        let handler = match request.uri().path() {{ {arms} _ => return serve_unknown() }};
                        serve_one(request, self.limits, handler)
                    }}
                }}
            }}\n"
        );
    }
}

fn client_method(method: &Method, path: &str) -> String {
    let (name, input, output) = (&method.name, &method.input_type, &method.output_type);
    let (bound, request) = if method.client_streaming {
        (
            format!("IntoStreamingRequest<Message = super::{input}>"),
            "request_stream(request.into_streaming_request())",
        )
    } else {
        (
            format!("IntoRequest<super::{input}>"),
            "request_one(request.into_request())",
        )
    };
    let head = format!("pub fn {name}(&mut self, request: impl tonic::{bound})");
    let call = format!("self.outgoing({path:?})");
    if !method.server_streaming {
        return format!("{head} -> PendingReply<'_, super::{output}> {{ {call}.read_one({request}) }}\n");
    }
    // The inner function is not generic, so the crates of the callers do not compile it again.
    let result = format!("PendingCall<'_, tonic::Streaming<super::{output}>>");
    format!(
        "{head} -> {result} {{
            #[inline(never)]
            fn read(call: OutgoingCall<'_>, request: RequestMessages) -> {result} {{ call.read_stream(request) }}
            read({call}, {request})
        }}\n"
    )
}

/// Declares a method that is implemented as a plain `async fn`.
///
/// The macro `async_trait` adds lifetimes to each method. With them, the compiler must prove again for each method that
/// everything it uses is `Send`. These proofs take a third of the compile time of `manager-server`.
fn trait_method(method: &Method) -> String {
    let mut input = format!("super::{}", method.input_type);
    let mut output = format!("super::{}", method.output_type);
    let mut stream = String::new();
    if method.client_streaming {
        input = format!("tonic::Streaming<{input}>");
    }
    if method.server_streaming {
        let bound = format!("tonic::codegen::tokio_stream::Stream<Item = Result<{output}, tonic::Status>>");
        stream = format!("type {}Stream: {bound} + Send + 'static;\n", method.proto_name);
        output = format!("Self::{}Stream", method.proto_name);
    }
    format!(
        "{stream}fn {}(&self, request: tonic::Request<{input}>)
            -> impl Future<Output = Result<tonic::Response<{output}>, tonic::Status>> + Send;\n",
        method.name
    )
}

fn dispatch_arm(method: &Method, path: &str) -> String {
    let reply = if method.server_streaming {
        "reply_stream"
    } else {
        "reply_one"
    };
    let handler = |request: &str| {
        format!(
            "RpcHandler::new(&self.service, |service, request| Box::pin(async move {{
                T::{}(&service, {request}).await.map({reply})
            }}))",
            method.name
        )
    };
    if method.client_streaming {
        format!(
            "{path:?} => return serve_stream(request, self.limits, {}),\n",
            handler("request")
        )
    } else {
        format!("{path:?} => {},\n", handler("decode_request(request)?"))
    }
}

/// Returns the values of an option of `rswarm/roles.proto` as Rust code. An absent option has the first value of its enum.
fn option(method: &MethodDescriptor, name: &str) -> Result<String, Box<dyn std::error::Error>> {
    let option = (method.parent_pool())
        .get_extension_by_name(&format!("rswarm.roles.{name}"))
        .ok_or("the option is not defined")?;
    let kind = option.kind();
    let kind = kind.as_enum().ok_or("the option is no enum")?;
    let value = method.options().get_extension(&option).into_owned();
    let values = value.as_list().unwrap_or(std::slice::from_ref(&value));
    let mut code = Vec::new();
    for number in values.iter().filter_map(Value::as_enum_number) {
        let value = kind.get_value(number).ok_or("the option has no such value")?;
        let words = value.name().split('_');
        let variant: String = words
            .map(|w| w[..1].to_owned() + &w[1..].to_lowercase())
            .collect();
        code.push(format!("roles::{}::{variant}", kind.name()));
    }
    Ok(code.join(", "))
}

/// Creates the table of `src/authz.rs`: every rpc with its options.
fn rpcs(pool: &DescriptorPool) -> Result<String, Box<dyn std::error::Error>> {
    let mut text = String::from("&[\n");
    for service in pool.services() {
        for method in service.methods() {
            let path = format!("/{}/{}", service.full_name(), method.name());
            let (allow, answered_by) = (option(&method, "allow")?, option(&method, "answered_by")?);
            let permission = option(&method, "permission")?;
            let (audited, confined) = (option(&method, "audited")?, option(&method, "confined")?);
            let of_host = match service.full_name() {
                HOST => format!("Some(HostRpc::{})", method.name()),
                _ => "None".into(),
            };
            let reply = method.output().full_name().replacen("rswarm", "crate", 1);
            let hide = match permission.as_str() {
                "roles::Permission::View" => {
                    format!("Some(crate::secrets::hide::<{}>)", reply.replace('.', "::"))
                }
                _ => "None".into(),
            };
            let is_stream = method.is_client_streaming() || method.is_server_streaming();
            writeln!(
                text,
                "Rpc {{ path: {path:?}, allow: &[{allow}], permissions: &[{permission}], answered_by: {answered_by}, audited: {audited}, confined: {confined}, of_host: {of_host}, hide_secrets: {hide}, is_stream: {is_stream} }},"
            )?;
        }
    }
    text.push(']');
    Ok(text)
}

/// Creates an enum of the calls to a host, so that the compiler checks their names.
fn host_rpcs(pool: &DescriptorPool) -> Result<String, Box<dyn std::error::Error>> {
    let service = pool
        .get_service_by_name(HOST)
        .ok_or("the service of hosts is not defined")?;
    let mut text = String::from("/// A call to a host.\n#[derive(Debug, Clone, Copy, PartialEq, Eq)]\n");
    text.push_str("pub enum HostRpc {\n");
    for method in service.methods() {
        writeln!(text, "/// See `host.proto`.\n{},", method.name())?;
    }
    text.push('}');
    Ok(text)
}
