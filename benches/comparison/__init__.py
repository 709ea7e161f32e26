"""The parts of benches/kubernetes.py."""
