//! Inspects an image, also one that the containerd image store fails to describe.
//!
//! That store skips a layer's file if it has the layer unpacked from another file, as with other compression. The image
//! runs, but its description is empty (<https://github.com/moby/moby/issues/49473>).

use std::io;

use bollard::errors::Error;
use bollard::models::{ContainerConfig, ContainerCreateBody, HostConfig, ImageInspect};
use bollard::query_parameters::{InspectContainerOptions, InspectImageOptions};
use serde_json::{Map, Value};

use super::{Engine, message};

impl Engine {
    /// An image that Docker fails to describe has no platform here, so that no other node asks for a copy of it.
    pub(crate) async fn inspect_image(&self, name: &str) -> Result<ImageInspect, Error> {
        let error = match self.docker.inspect_image(name, None::<InspectImageOptions>).await {
            Ok(image) => return Ok(image),
            Err(error) => error,
        };
        let found = if let Error::JsonDataError { contents, .. } = &error { undescribed(contents) } else { None };
        let Some(mut image) = found else { return Err(error) };
        let (engine, id) = (self.clone(), image.id.clone().unwrap_or_default());
        // In a task, so that a cancelled caller leaves no container behind.
        let config =
            tokio::spawn(async move { engine.default_config(&id).await }).await.map_err(io::Error::other)??;
        image.config = Some(serde_json::from_value(serde_json::to_value(config)?)?);
        Ok(image)
    }

    /// What a container of the image gets if nothing is overridden: its user, command, volumes and so on.
    async fn default_config(&self, image: &str) -> Result<ContainerConfig, Error> {
        match self.config_with(image, None).await {
            // Docker says so only in words.
            Err(error) if message(&error).to_lowercase().contains("no command specified") => {
                let config = self.config_with(image, Some(vec!["none".to_owned()])).await?;
                Ok(ContainerConfig { cmd: None, ..config })
            }
            other => other,
        }
    }

    /// Creates a container that never starts.
    async fn config_with(&self, image: &str, cmd: Option<Vec<String>>) -> Result<ContainerConfig, Error> {
        let body = ContainerCreateBody {
            image: Some(image.to_owned()),
            cmd,
            host_config: Some(HostConfig { network_mode: Some("none".to_owned()), ..HostConfig::default() }),
            ..ContainerCreateBody::default()
        };
        let name = format!("barque_inspect_{:016x}", rand::random::<u64>());
        let id = self.create(&name, body).await?;
        let inspected = self.docker.inspect_container(&id, None::<InspectContainerOptions>).await;
        self.remove(&id).await?;
        // An empty configuration would be taken for one that runs as root and has no volumes.
        Ok(inspected?.config.ok_or_else(|| io::Error::other("Docker sent no configuration of the image"))?)
    }
}

/// What is true in a description whose `RootFS` has no type. `None` for any other.
fn undescribed(json: &str) -> Option<ImageInspect> {
    let mut fields: Map<String, Value> = serde_json::from_str(json).ok()?;
    fields.remove("RootFS").filter(|root| root["Type"].is_null())?;
    fields.remove("Config");
    serde_json::from_value(Value::Object(fields)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_description_keeps_its_names_and_loses_its_false_configuration() {
        let json = r#"{"Id":"sha256:1","RepoTags":["db:1"],"RootFS":{},"Os":"","Config":{"User":""}}"#;
        assert!(serde_json::from_str::<ImageInspect>(json).is_err());
        let image = undescribed(json).unwrap();
        assert_eq!((image.id.as_deref(), image.config), (Some("sha256:1"), None));
        assert_eq!(image.repo_tags.unwrap(), ["db:1"]);
        assert!(undescribed(&json.replace("{}", r#"{"Type":"layers"}"#)).is_none());
    }
}
