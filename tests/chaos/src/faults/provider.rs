//! Outages and key rotations of the provider of `--sign-on`.

use rand::rngs::StdRng;

use super::{Fallible, Fault, Injection, Testbed};

pub struct ProviderOutage;

impl Fault for ProviderOutage {
    fn inject(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<Option<Injection>> {
        let Some(provider) = &mut testbed.cluster.provider else { return Ok(None) };
        Ok(provider.stop()?.then(|| Injection::new(Vec::new(), "")))
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        testbed.cluster.provider.as_mut().map_or(Ok(()), |provider| provider.resume())
    }
}

pub struct KeyRotation;

impl Fault for KeyRotation {
    fn inject(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<Option<Injection>> {
        let Some(provider) = &mut testbed.cluster.provider else { return Ok(None) };
        provider.rotate_key()?;
        Ok(Some(Injection::new(Vec::new(), "")))
    }

    fn heal(&mut self, _: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        Ok(())
    }
}
