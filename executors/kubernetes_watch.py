"""The former path of a module. Agents of 0.4.0 import it late, also after their files were replaced by this release."""

from executors.pods.kubernetes_watch import PodWatch as PodWatch
