//! A program for `client` of release 0.7.0, which deploys the project of its folder, scales a service and lists the services.
//!
//! Never change this file: it stands for the programs of users. If it does not compile, mend the crate that has changed.

use client::calls::{CallError, Client};
use client::stack::{
    self, DeployOptions, FoundProject, Frontend, Machine, Messages, ProjectOptions, StackError,
};
use deploy::Build;
use model::spec::{ImageId, Reading};
use proto::control::{Scale, ScaleServicesRequest};
use proto::convert::WireError;
use proto::host::{BuildOptions, ImageEvent, RegistryAuth};
use tonic::{Status, Streaming};

#[derive(Debug)]
struct ProgramError(String);

impl CallError for ProgramError {}

impl From<Status> for ProgramError {
    fn from(status: Status) -> Self {
        Self(status.message().to_owned())
    }
}

impl From<WireError> for ProgramError {
    fn from(error: WireError) -> Self {
        Self(error.to_string())
    }
}

impl From<StackError> for ProgramError {
    fn from(error: StackError) -> Self {
        Self(error.to_string())
    }
}

struct PlainFrontend;

impl Messages for PlainFrontend {
    fn note(&self, text: &str) {
        println!("{text}");
    }

    fn warn(&self, text: &str) {
        eprintln!("warning: {text}");
    }
}

impl Frontend for PlainFrontend {
    type Error = ProgramError;

    async fn login(&self, _image: &str) -> Result<Option<RegistryAuth>, ProgramError> {
        Ok(None)
    }

    async fn build(
        &self,
        _client: &Client<ProgramError>,
        service: &str,
        _build: &Build,
        _options: BuildOptions,
    ) -> Result<ImageId, ProgramError> {
        Err(ProgramError(format!(
            "this program builds nothing: give service {service} an image"
        )))
    }

    async fn follow_pull(&self, mut events: Streaming<ImageEvent>) -> Result<(), ProgramError> {
        while events.message().await?.is_some() {}
        Ok(())
    }
}

async fn deploy_folder(client: &Client<ProgramError>, name: &str) -> Result<(), ProgramError> {
    let machine = Machine::of_process()?;
    let options = ProjectOptions {
        reading: Reading::Compose,
        name: Some(name.to_owned()),
        ..Default::default()
    };
    let how = DeployOptions {
        prune: true,
        ..Default::default()
    };
    let found = FoundProject::find(&machine, &options, &PlainFrontend)?;
    let gathered = found.for_deploy(client, &PlainFrontend).await?;
    let mut project = gathered.load(how.prune, &PlainFrontend)?;
    if let Some(request) = stack::prepare(client, &PlainFrontend, &mut project, &how).await? {
        let reply = client.control().deploy_stack(request).await?.into_inner();
        for change in &reply.changes {
            println!("{}: {:?}", change.name, change.change());
        }
    }
    Ok(())
}

async fn scale(client: &Client<ProgramError>, name: &str, replicas: u32) -> Result<(), ProgramError> {
    let service = client.service(name).await?;
    let mut request = ScaleServicesRequest::default();
    request.scales.push(Scale {
        reference: service.id.to_string(),
        replicas,
        ..Default::default()
    });
    let reply = client.control().scale_services(request).await;
    client.reply(reply).await?;
    Ok(())
}

async fn list(client: &Client<ProgramError>, name: &str) -> Result<(), ProgramError> {
    for (service, status, _jobs) in client.services(&[stack::label(name)]).await? {
        println!("{} {}/{}", service.spec.name, status.running, status.desired);
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), ProgramError> {
    let client = Client::<ProgramError>::new("/run/rswarm/rswarm.sock".into());
    deploy_folder(&client, "shop").await?;
    scale(&client, "shop_web", 3).await?;
    list(&client, "shop").await
}
