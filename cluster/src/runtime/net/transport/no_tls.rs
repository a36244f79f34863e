//! Placeholder types, used when the `tls` feature is disabled.

use std::io;

use platform::net::Stream;

use crate::net::id::ClusterId;
use crate::net::refusal::{ConnectionError, Refused};
use crate::{InvalidConfig, NodeId};

#[derive(Clone, Debug)]
pub(crate) enum Tls {}

/// An uninhabited placeholder for a TLS session.
#[derive(Debug)]
pub(crate) enum Session {}

impl Tls {
    pub(crate) fn check_certificate(&self) {
        match *self {}
    }

    #[cfg(feature = "process")]
    pub(crate) fn samples(&self) -> Vec<(&'static str, u64)> {
        match *self {}
    }

    pub(crate) fn check(&self, _: &ClusterId) -> Result<(), InvalidConfig> {
        match *self {}
    }

    pub(crate) fn assign(&self, _: &ClusterId, _: NodeId) -> Result<(), InvalidConfig> {
        match *self {}
    }

    pub(crate) fn accept(&self) -> Result<Session, Refused> {
        match *self {}
    }

    pub(crate) fn connect_to_any(&self) -> Result<Session, Refused> {
        match *self {}
    }

    pub(crate) fn connect(&self, _: &ClusterId, _: NodeId) -> Result<Session, Refused> {
        match *self {}
    }
}

impl Session {
    pub(crate) fn encrypted(&self) -> usize {
        match *self {}
    }

    pub(crate) fn read(&mut self, _: &mut Stream, _: &mut [u8]) -> Result<usize, ConnectionError> {
        match *self {}
    }

    pub(crate) fn write(&mut self, _: &mut Stream, _: &[u8]) -> io::Result<usize> {
        match *self {}
    }

    pub(crate) fn flush(&mut self, _: &mut Stream) -> io::Result<()> {
        match *self {}
    }

    pub(crate) fn is_for(&self, _: &str) -> Result<(), Refused> {
        match *self {}
    }
}
