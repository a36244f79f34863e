//! The playground's WebAssembly entry point, which a web worker calls on behalf of the page.

use std::cell::RefCell;

use wasm_bindgen::prelude::wasm_bindgen;

use super::Playground;

thread_local! {
    static PLAYGROUND: RefCell<Playground> = RefCell::default();
}

/// Handles a page's JSON request and returns the JSON reply.
#[wasm_bindgen]
pub fn answer(question: &str) -> String {
    PLAYGROUND.with_borrow_mut(|playground| playground.answer(question))
}
