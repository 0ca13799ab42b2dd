//! Hidden functions that keep the names of earlier releases compiling. Do not use them in new code.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::parts::progress::Progress;
use crate::parts::{Parts, Release};

pub(crate) mod in_test_run;

pub(crate) mod in_install {
    use anyhow::Result;

    use crate::cluster::TestCluster;
    use crate::install::released;
    use crate::parts::Release;
    use crate::parts::progress::Progress;

    pub fn last_release(cluster: &TestCluster, progress: &Progress) -> Result<()> {
        released(cluster, Release::FIRST, progress)
    }

    pub fn snapshots_release(cluster: &TestCluster, progress: &Progress) -> Result<()> {
        released(cluster, Release::WITH_SNAPSHOTS, progress)
    }

    pub fn exports_release(cluster: &TestCluster, progress: &Progress) -> Result<()> {
        released(cluster, Release::V0_2, progress)
    }
}

#[doc(hidden)]
impl Parts {
    pub fn ensure_release(&self, compiled: &Path, progress: &Progress) -> Result<()> {
        self.ensure_released(Release::FIRST, compiled, progress)
    }

    pub fn ensure_snapshots_release(&self, compiled: &Path, progress: &Progress) -> Result<()> {
        self.ensure_released(Release::WITH_SNAPSHOTS, compiled, progress)
    }

    pub fn ensure_exports_release(&self, compiled: &Path, progress: &Progress) -> Result<()> {
        self.ensure_released(Release::V0_2, compiled, progress)
    }

    pub fn exports_release(&self) -> PathBuf {
        self.released(Release::V0_2)
    }

    pub fn ensure_drools(&self, progress: &Progress) -> Result<PathBuf> {
        self.ensure_java_frameworks(progress)
    }
}
