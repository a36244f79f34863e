//! Placeholder types, used when the `tls` feature is disabled.

use std::io;

use mio::net::TcpStream;

use super::id::ClusterId;
use super::refusal::{ConnectionError, Refused};
use crate::{InvalidConfig, NodeId};

#[derive(Clone, Debug)]
pub(super) enum Tls {}

/// An uninhabited placeholder for a TLS session.
#[derive(Debug)]
pub(super) enum Session {}

impl Tls {
    pub(super) fn check_certificate(&self) {
        match *self {}
    }

    #[cfg(feature = "process")]
    pub(super) fn samples(&self) -> Vec<(&'static str, u64)> {
        match *self {}
    }

    pub(super) fn check(&self, _: &ClusterId) -> Result<(), InvalidConfig> {
        match *self {}
    }

    pub(super) fn accept(&self) -> Result<Session, Refused> {
        match *self {}
    }

    pub(super) fn connect_to_any(&self) -> Result<Session, Refused> {
        match *self {}
    }

    pub(super) fn connect(&self, _: &ClusterId, _: NodeId) -> Result<Session, Refused> {
        match *self {}
    }
}

impl Session {
    pub(super) fn read(
        &mut self,
        _: &mut TcpStream,
        _: &mut [u8],
    ) -> Result<usize, ConnectionError> {
        match *self {}
    }

    pub(super) fn write(&mut self, _: &mut TcpStream, _: &[u8]) -> io::Result<usize> {
        match *self {}
    }

    pub(super) fn flush(&mut self, _: &mut TcpStream) -> io::Result<()> {
        match *self {}
    }

    pub(super) fn is_for(&self, _: &str) -> Result<(), Refused> {
        match *self {}
    }
}
