//! Parts of build requests that the Docker API and the command line share.

use std::collections::BTreeMap;

use image_spec::{BuildNeeds, BuildRequest, PlanError};
use proto::host::{
    BuildOptions, CompareContextReply, ContainerConfig, ContextFile, ContextFiles, RemoveContainerRequest,
};
use proto::types::{ContainerSpec, TaskSpec};

/// Maximum number of files in one message of the file list.
const FILES_PER_MESSAGE: usize = 5_000;

/// Returns the messages that ask the daemon which files of a build context have changed since an earlier build.
pub fn file_lists(name: &str, files: Vec<ContextFile>) -> Vec<ContextFiles> {
    let mut files = files.into_iter();
    let parts = std::iter::from_fn(|| {
        let part: Vec<ContextFile> = files.by_ref().take(FILES_PER_MESSAGE).collect();
        (!part.is_empty()).then_some(part)
    });
    // The first message has no files, so that the daemon gets the name of the context even if the context is empty.
    let parts = std::iter::once(Vec::new()).chain(parts);
    let message = |files| ContextFiles {
        name: name.to_owned(),
        files,
    };
    parts.map(message).collect()
}

/// Whether the client must send a file. `number` is the position of the file in the list.
pub fn is_wanted(reply: &CompareContextReply, number: usize) -> bool {
    let byte = reply.wanted.get(number / 8);
    byte.is_none_or(|byte| byte >> (number % 8) & 1 == 1)
}

/// Returns the options of a build that makes an image of all files in its context. `name` is for error messages.
pub fn image_of_files(name: &str) -> BuildOptions {
    BuildOptions {
        dockerfile: format!("build context {name}"),
        dockerfile_text: Some("FROM scratch\nCOPY . /\n".to_owned()),
        ..BuildOptions::default()
    }
}

/// Returns the configuration of a container that never starts. The daemon shows only the files of containers, so clients read the
/// files of an image by it.
pub fn container_of_files(image: &str) -> ContainerConfig {
    let container = ContainerSpec {
        image: image.to_owned(),
        command: vec!["none".to_owned()],
        ..ContainerSpec::default()
    };
    ContainerConfig {
        task: Some(TaskSpec {
            container: Some(container),
            ..TaskSpec::default()
        }),
        network_mode: "none".to_owned(),
        ..ContainerConfig::default()
    }
}

/// Returns the request to remove a container of [`container_of_files`].
pub fn removal(container: String) -> RemoveContainerRequest {
    RemoveContainerRequest {
        container,
        force: true,
        volumes: true,
    }
}

/// Returns the error for a build context that nothing can download.
pub fn unknown_context(address: &str) -> String {
    format!(
        "cannot download the build context {address:.200}, because it is not a Git repository: download it yourself, and build from its folder"
    )
}

/// Returns what programs read about a built image in the file of `--metadata-file`.
pub fn metadata(image: &str, names: &[String]) -> BTreeMap<String, String> {
    let mut metadata = BTreeMap::from([
        ("containerimage.digest".to_owned(), image.to_owned()),
        ("containerimage.config.digest".to_owned(), image.to_owned()),
    ]);
    if !names.is_empty() {
        metadata.insert("image.name".to_owned(), names.join(","));
    }
    metadata
}

/// Returns what a build needs from its client.
///
/// # Errors
/// The mistakes in the Dockerfile, or an invalid platform.
pub fn needs(options: &BuildOptions, dockerfile: &str) -> Result<BuildNeeds, PlanError> {
    let request = BuildRequest {
        dockerfile: options.dockerfile.clone(),
        build_args: options.build_args.clone().into_iter().collect(),
        target: options.target.clone(),
        platform: options.platform.clone(),
        images: options.images.clone().into_iter().collect(),
        ..BuildRequest::default()
    };
    request.needs(dockerfile)
}

/// Lets a build read the image `with` in place of `name`, which is one of its [`needs`].
pub fn replace_base(options: &mut BuildOptions, name: &str, with: &str) {
    options
        .images
        .entry(name.to_owned())
        .or_insert_with(|| name.to_owned());
    for image in options.images.values_mut().filter(|image| image.as_str() == name) {
        with.clone_into(image);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_are_sent_in_parts() {
        let files = vec![ContextFile::default(); FILES_PER_MESSAGE + 1];
        let lists = file_lists("a", files);
        let sizes: Vec<usize> = lists.iter().map(|list| list.files.len()).collect();
        assert_eq!(sizes, [0, FILES_PER_MESSAGE, 1]);
        assert!(lists.iter().all(|list| list.name == "a"));
    }

    #[test]
    fn each_file_has_a_bit() {
        let reply = CompareContextReply {
            wanted: vec![0b0000_0010, 0b0000_0001],
            ..CompareContextReply::default()
        };
        let wanted: Vec<usize> = (0..16).filter(|&number| is_wanted(&reply, number)).collect();
        assert_eq!(wanted, [1, 8]);
        assert!(
            is_wanted(&reply, 16),
            "a file that the daemon does not mention is sent"
        );
    }
}
