//! The image at the end of `run`, `create` and `service create`, and the words after it.

// One argument has all these words, because clap would take an option right after a separate image for one of the command.
#[derive(clap::Args, Default)]
pub(super) struct ImageWords {
    /// Image, as [REGISTRY/]NAME[:TAG] or [REGISTRY/]NAME@DIGEST, and then a command or arguments for its entrypoint [default: those of the image]
    #[arg(required = true, trailing_var_arg = true, num_args = 1.., value_names = ["IMAGE", "ARG"])]
    words: Vec<String>,
}

impl ImageWords {
    pub(super) fn image(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    pub(super) fn args(&self) -> &[String] {
        self.words.get(1..).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::command::service_flags::{CreateArgs, from_create};

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: CreateArgs,
    }

    #[test]
    fn an_option_after_the_image_belongs_to_the_container() {
        let line = Line::try_parse_from(["create", "--name", "web", "web:1", "-p", "8080"]).unwrap();
        let spec = from_create(&line.args).unwrap();
        assert_eq!(spec.task.container.args, ["-p", "8080"]);
        assert_eq!(
            (spec.task.container.image.as_str(), spec.endpoint.ports.len()),
            ("web:1", 0)
        );
    }
}
