"""What `helm template` makes of the values of the chart `moon`. .ci/steps/chart-values runs this file."""

import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any

import yaml

MONITORING = "metrics.enabled=true,metrics.serviceMonitor.enabled=true,metrics.prometheusRule.enabled=true"


def template(values: str, release: str = "shop") -> subprocess.CompletedProcess[str]:
    command = ["helm", "template", release, "packaging/helm/moon", "--namespace=web", "--kube-version=1.30.0", f"--set={values}"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def objects(kind: str, values: str = "", release: str = "shop") -> list[Any]:
    done = template(values, release)
    assert done.returncode == 0, done.stderr
    return [item for item in yaml.safe_load_all(done.stdout) if item and item["kind"] == kind]


def config(values: str) -> str:
    [job] = objects("Job", values)
    return str(job["spec"]["template"]["metadata"]["annotations"]["moon.internal/config"])


def check(command: list[str], text: str) -> None:
    """Runs a command with a file that contains the text."""
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(text)
        file.flush()
        subprocess.run([*command, file.name], stdout=subprocess.DEVNULL, check=True)


class Values(unittest.TestCase):
    def test_each_architecture_has_its_nodes_and_a_valid_configuration(self) -> None:
        for values, replicas in (("", [3]), ("architecture=standalone", [1]), ("witness.enabled=true", [1, 2])):
            self.assertEqual([it["spec"]["replicas"] for it in objects("StatefulSet", values)], replicas)
            check([os.environ["KVSERVER"], "check"], config(values))

    def test_max_memory_follows_the_limit(self) -> None:
        for limit, mebibytes in (("256Mi", 37), ("0.5Gi", 208), ("1073741824", 544), ("4Gi", 2299), ("16Gi", 9321), ("1G", 502)):
            self.assertIn(f"\nmax_memory={mebibytes}MiB\n", config(f"resources.limits.memory={limit}"))
        self.assertIn("\nmax_memory=100000000\n", config("config.max_memory=100000000"))
        self.assertNotIn("max_memory", config("config.memory_budget=300MiB"))

    def test_the_notes_warn_of_small_volumes(self) -> None:
        command = ["helm", "install", "shop", "packaging/helm/moon", "--dry-run=client"]
        for values, warns in (("", False), ("resources.limits.memory=4Gi", True), ("resources.limits.memory=4Gi,persistence.size=10Gi", False)):
            notes = subprocess.run([*command, f"--set={values}"], capture_output=True, text=True, check=True).stdout
            self.assertEqual("needs volumes of 9516Mi" in notes, warns, values)

    def test_dangerous_values_are_refused_with_advice(self) -> None:
        for values, advice in (
            ("replicaCount=2", "Set architecture"),
            ("replica.replicaCount=5", "Set architecture"),
            ("sentinel.enabled=true", "needs no Sentinel"),
            ("persistence.enabled=false", "persistence.size"),
            ("architecture=standalone,witness.enabled=true", "two data nodes"),
            ("tls.enabled=true", "tls.existingSecret"),
            ("auth.enabled=false,service.type=LoadBalancer", "auth.enabled=true"),
            ("resources.limits.memory=128Mi", "256Mi or more"),
            ("metrics.prometheusRule.enabled=true", "serviceMonitor.enabled=true"),
            ("config.sync=none", "power failure"),
            ("config.node3ip=a", "Set architecture"),
            ("config.data=/tmp", "The volumes"),
            ("extraEnvVars[0].name=KVSERVER_SYNC", "under config"),
        ):
            self.assertIn(advice, template(values).stderr)

    def test_the_schema_refuses_mistakes(self) -> None:
        for values, name in (
            ("architecture=cluster", "architecture"),
            ("auth.pasword=a", "pasword"),
            ("resources.limits.memory=1GB", "memory"),
            ("resources.limits=null", "limits"),
            ("config.log_level=info\nsync", "log_level"),
        ):
            self.assertRegex(template(values).stderr, f"(?s)schema.*{name}")

    def test_existing_secrets_leave_nothing_random(self) -> None:
        values = "auth.existingSecret=a,auth.existingClusterSecret=b,tls.enabled=true,tls.existingSecret=c,witness.enabled=true"
        self.assertEqual(objects("Secret", values), [])
        self.assertEqual(template(values).stdout, template(values).stdout)
        volumes = objects("StatefulSet", values)[0]["spec"]["template"]["spec"]["volumes"]
        self.assertEqual({it["secret"]["secretName"] for it in volumes if "secret" in it}, {"a", "b", "c"})

    def test_global_values_of_a_parent_apply(self) -> None:
        [nodes] = objects("StatefulSet", "global.imageRegistry=registry.example,global.imagePullSecrets={a},global.defaultStorageClass=ssd")
        pod = nodes["spec"]["template"]["spec"]
        self.assertRegex(pod["containers"][0]["image"], "^registry.example/kvserver:[0-9]")
        self.assertEqual(pod["imagePullSecrets"], [{"name": "a"}])
        self.assertEqual(nodes["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"], "ssd")

    def test_long_names_fit_and_differ(self) -> None:
        names = {it["metadata"]["name"] for end in "ab" for it in objects("StatefulSet", "witness.enabled=true", "r" * 52 + end)}
        self.assertEqual(len(names), 4)
        self.assertLessEqual(max(map(len, names)), 52)

    def test_the_service_monitor_selects_one_service(self) -> None:
        values = f"{MONITORING},witness.enabled=true"
        [monitor] = objects("ServiceMonitor", values)
        wanted = monitor["spec"]["selector"]["matchLabels"].items()
        names = [it["metadata"]["name"] for it in objects("Service", values) if wanted <= it["metadata"]["labels"].items()]
        self.assertEqual(names, ["shop-moon-headless"])

    def test_the_alerts_select_only_this_release(self) -> None:
        [rule] = objects("PrometheusRule", MONITORING)
        check(["promtool", "check", "rules"], yaml.safe_dump(rule["spec"]))
        scope = 'namespace="web",service="shop-moon-headless"'
        for alert in (alert for group in rule["spec"]["groups"] for alert in group["rules"]):
            self.assertEqual(len(re.findall(r"\b(up|kv_\w+)\b", alert["expr"])), alert["expr"].count(scope))
            self.assertIn(scope, alert["expr"])
            alert["expr"] = alert["expr"].replace(f"{{{scope}}}", "").replace(f"{scope},", "")
        self.assertEqual(rule["spec"], yaml.safe_load(Path("monitoring/alerts.yaml").read_text()))


if __name__ == "__main__":
    unittest.main()
