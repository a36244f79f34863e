//! Erases the type of a property, so that the search is compiled once for each type of node.

use super::property::{Happened, Property, View};
use super::search::Broken;
use crate::contract::fingerprint::{Explorable, Fingerprint, Frame};

pub(super) type BoxedProperty<'a, N> = Box<dyn DynProperty<'a, N> + 'a>;

/// The dyn-compatible form of [`Property`].
pub(super) trait DynProperty<'a, N: Explorable>: Send + Sync {
    fn observe(&mut self, view: &View<'_, N>, happened: &Happened<'_, N>) -> Result<(), Broken>;
    fn end(&self, view: &View<'_, N>) -> Result<(), Broken>;
    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint);
    fn clone_box(&self) -> BoxedProperty<'a, N>;
}

impl<'a, N: Explorable, P: Property<N> + 'a> DynProperty<'a, N> for P {
    fn observe(&mut self, view: &View<'_, N>, happened: &Happened<'_, N>) -> Result<(), Broken> {
        Property::observe(self, view, happened)
    }

    fn end(&self, view: &View<'_, N>) -> Result<(), Broken> {
        Property::end(self, view)
    }

    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        Property::fingerprint(self, frame, into);
    }

    fn clone_box(&self) -> BoxedProperty<'a, N> {
        Box::new(self.clone())
    }
}

impl<N: Explorable> Clone for BoxedProperty<'_, N> {
    fn clone(&self) -> Self {
        (**self).clone_box()
    }
}
