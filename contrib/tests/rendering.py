"""Tests what the chart renders for its values. Needs Helm and PyYAML, but no cluster."""

import json
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any

import yaml

FOLDER = Path(__file__).resolve().parent
CHART = FOLDER.parent / "helm/zabkeeper"
Values = dict[str, Any]
LOGINS = {"jaas": {"secretName": "logins"}}
TLS = {"certificates": {"secretName": "tls"}}

# Each of these restricts access, protects availability, or could not work.
REFUSED = {
    "auth.enabled=true": "jaas",
    "auth.client.enabled=true": "jaas",
    "auth.quorum.enabled=true": "certificates",
    "allowAnonymousLogin=false": "jaas",
    "tls.client.enabled=true": "certificates",
    "tls.quorum.enabled=true": "certificates",
    "service.tls.client_enable=true": "certificates",
    "service.disableBaseClientPort=true": "mode=require",
    "sasl.enabled=true": "jaas",
    "networkpolicy.allowExternal=false": "no such value",
    "certificates.secretname=a": "no such value",
    "networkPolicy.allowExternl=false": "no such value",
    "networkPolicy.allowExternalEgress=false": "of your own",
    "networkPolicy.ingressNSMatchLabels.a=b": "extraIngress",
    "containerSecurityContext.seccompProfile.type=Localhost": "RuntimeDefault",
    "containerSecurityContext.runAsUser=0": "above 0",
    "securityContext.runAsUser=5": "containerSecurityContext",
    "configuration=a": "extraConfig",
    "existingConfigmap=a": "extraConfig",
    "extraEnvVarsSecret=a": "extraEnvVars",
    "sidecars[0].name=a": "one container",
    "updateStrategy.type=OnDelete": "one at a time",
    "rollingUpdatePartition=1": "one at a time",
    "podDisruptionBudget.maxUnavailable=0": "pdb.maxUnavailable",
    "nodeAffinityPreset.type=hard": "affinity",
    "namespaceOverride=other": "that namespace",
    "replicaCount=0": "1 to 15",
    "replicaCount=null": "must not be empty",
    "persistence=null": "must not be null",
    "service.ports.client=1": "2181",
    "service.port=1": "2181",
    "image.repository=bitnami/zookeeper": "ZooKeeper's image",
    "persistence.existingClaim=a": "one server",
    "persistence.dataDir=/other": "mountPath",
    "persistence.enabled=no": "true or false",
    "metrics.serviceMonitor.enabled=true": "metrics.enabled",
}


def helm_template(
    values: Values, *options: str, chart: Path = CHART
) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["helm", "template", "zk", str(chart), "--values", "-", *options],
        input=json.dumps(values),
        capture_output=True,
        text=True,
        check=False,
    )


class Rendered:
    def __init__(self, values: Values, chart: Path = CHART) -> None:
        result = helm_template(values, chart=chart)
        assert result.returncode == 0, result.stderr
        self.text = result.stdout
        self.objects = {
            f"{found['kind']}{found['metadata']['name'].removeprefix('zk-zookeeper')}": found
            for found in yaml.safe_load_all(self.text)
            if found
        }
        self.stateful_set = self.objects["StatefulSet"]["spec"]
        self.pod = self.stateful_set["template"]["spec"]
        self.container = self.pod["containers"][0]
        self.lines = self.objects["ConfigMap-zabkeeper"]["data"]["zoo.cfg"].splitlines()

    def is_open(self, port: int) -> bool:
        """Whether any pod may connect to this TCP port."""
        return any(
            entry["port"] <= port <= entry.get("endPort", entry["port"])
            for rule in self.objects["NetworkPolicy"]["spec"]["ingress"]
            if "from" not in rule
            for entry in rule["ports"]
        )


def variables(**values: str) -> Values:
    return {"extraEnvVars": [{"name": k, "value": v} for k, v in values.items()]}


def hidden_variables(*names: str) -> Values:
    source = {"secretKeyRef": {"name": "a", "key": "b"}}
    return {"extraEnvVars": [{"name": name, "valueFrom": source} for name in names]}


class Rendering(unittest.TestCase):
    def test_values_of_other_charts_render_in_a_parent_chart(self) -> None:
        dependency = {"name": "zabkeeper", "version": "*", "alias": "zookeeper"}
        metadata = {"apiVersion": "v2", "name": "parent", "version": "1.0.0"}
        files = sorted((FOLDER / "values").glob("*.yaml"))
        self.assertTrue(files)
        with tempfile.TemporaryDirectory() as name:
            parent = Path(name)
            shutil.copytree(CHART, parent / "charts/zabkeeper")
            text = json.dumps({**metadata, "dependencies": [dependency]})
            (parent / "Chart.yaml").write_text(text)
            for file in files:
                values = yaml.safe_load(file.read_text())
                (parent / "values.yaml").write_text(json.dumps({"zookeeper": values}))
                with self.subTest(file.name):
                    for rendered in Rendered(values), Rendered({}, parent):
                        image = rendered.container["image"]
                        self.assertRegex(image, r"^zabkeeper-zookeeper:0\.")

    def test_a_refusal_names_the_value_and_a_remedy(self) -> None:
        for setting, remedy in REFUSED.items():
            with self.subTest(setting):
                result = helm_template({}, "--set", setting)
                self.assertNotEqual(result.returncode, 0)
                self.assertIn(setting.split("=")[0].split("[")[0], result.stderr)
                self.assertIn(remedy, result.stderr)

    def test_values_without_effect_are_listed(self) -> None:
        self.assertNotIn("no effect", Rendered({}).text)
        values = {"heapSize": 1, "sidecars": [], "image": {"PullPolicy": "Never"}}
        text = Rendered({**values, **variables(ZOO_LOG_LEVEL="INFO")}).text
        names = "extraEnvVars.ZOO_LOG_LEVEL, heapSize, image.PullPolicy"
        self.assertIn(f"These values have no effect: {names}.\n", text)

    def test_restrictions_that_other_values_defeat_are_listed(self) -> None:
        values = {
            "certificates": {"mode": "require"},
            "networkPolicy": {"enabled": False, "allowExternal": False},
            "jvmFlags": "-Da=b",
            **variables(JVMFLAGS="-Dc=d"),
        }
        listed = Rendered(values).text.partition("no effect")[2].partition("kind:")[0]
        for name in "certificates.mode", "networkPolicy.allowExternal", "jvmFlags":
            self.assertIn(name, listed)

    def test_an_empty_value_may_have_any_type(self) -> None:
        lists = ["tolerations", "extraEnvVars", "extraVolumes"]
        maps = ["nodeSelector", "podAnnotations", "commonLabels", "settings", "service"]
        empty_values: list[object] = [[], {}, ""]
        for empty in empty_values:
            rendered = Rendered(dict.fromkeys(lists + maps, empty))
            self.assertEqual(rendered.pod["volumes"], Rendered({}).pod["volumes"])
            self.assertNotIn("Error", rendered.text)

    def test_variables_become_lines_or_are_refused(self) -> None:
        values = variables(ZOO_CFG_enforce_auth_enabled="true", ZOO_MAX_CNXNS="7")
        lines = set(Rendered(values).lines)
        self.assertLess({"enforce.auth.enabled=true", "maxCnxns=7"}, lines)
        for refused in [
            hidden_variables("ZOO_CFG_enforce_auth_enabled"),
            hidden_variables("ZOO_CFG_dataLogDir"),
            hidden_variables("ZOO_CFG_EXTRA"),
            hidden_variables("ZOO_ENABLE_AUTH"),
            variables(ZOO_ENABLE_AUTH="yes"),
            variables(ALLOW_ANONYMOUS_LOGIN="no"),
            variables(ZOO_CFG_dataDir="/tmp"),
            variables(ZOO_CFG_EXTRA="a=b dataDir=/tmp"),
            variables(ZOO_DATA_DIR="/tmp"),
            {**LOGINS, **variables(ZOO_TLS_CLIENT_ENABLE="true")},
            {**LOGINS, **variables(ZOO_ENABLE_QUORUM_AUTH="yes")},
            {**TLS, **variables(ZOO_SERVER_USERS="a")},
            {
                "jaas": {"secretName": "a", "requireLogin": False},
                **variables(ALLOW_ANONYMOUS_LOGIN="no"),
            },
            {
                "certificates": {"secretName": "a", "mode": "allow"},
                **variables(ZOO_TLS_QUORUM_ENABLE="true"),
            },
            {"jaas": {"secretName": "a"}, **variables(SERVER_JVMFLAGS="-Da=b")},
        ]:
            with self.subTest(refused):
                self.assertIn("in extraEnvVars cannot", helm_template(refused).stderr)
        env = Rendered(variables(JVMFLAGS="-Da=b")).container["env"]
        self.assertEqual(
            [v["value"] for v in env if v["name"] == "JVMFLAGS"], ["-Da=b"]
        )

    def test_variables_that_lose_no_protection_and_no_data_are_listed(self) -> None:
        cases: list[tuple[Values, Values]] = [
            (LOGINS, variables(ZOO_ENABLE_AUTH="yes", ALLOW_ANONYMOUS_LOGIN="no")),
            (LOGINS, hidden_variables("ZOO_SERVER_USERS", "ZOO_SERVER_PASSWORDS")),
            (TLS, variables(ZOO_TLS_CLIENT_ENABLE="true", ZOO_TLS_QUORUM_ENABLE="1")),
            (TLS, variables(ZOO_ENABLE_QUORUM_AUTH="yes")),
            ({}, variables(ZOO_ENABLE_AUTH="False", ALLOW_ANONYMOUS_LOGIN="YES")),
            ({}, variables(ZOO_SERVER_ID="3", ZOO_PORT_NUMBER="2182")),
            ({}, variables(ZOO_CFG_dataDir="/bitnami/zookeeper/data/")),
            ({}, variables(ZOO_MAX_CNXNS="$(LIMIT)", ZOO_CFG_dataLogDir="")),
            ({}, hidden_variables("ZOO_CFG_snapCount", "ZOO_MAX_CLIENT_CNXNS")),
            ({}, hidden_variables("ZOO_CFG_DigestAuthenticationProvider_superDigest")),
            ({}, hidden_variables("ZOO_DATA_DIR", "ALLOW_ANONYMOUS_LOGIN")),
        ]
        for values, added in cases:
            with self.subTest(added):
                rendered = Rendered({**values, **added})
                self.assertEqual(rendered.lines, Rendered(values).lines)
                for variable in added["extraEnvVars"]:
                    if variable["name"] != "ZOO_DATA_DIR":
                        self.assertIn(f"extraEnvVars.{variable['name']}", rendered.text)

    def test_a_number_in_place_of_a_text_renders_like_that_text(self) -> None:
        def values(value: object) -> Values:
            return {
                "image": {"tag": value, "pullSecrets": [value, {"name": value}]},
                "persistence": {"size": value, "storageClass": value},
                "certificates": {"secretName": value},
                "serviceAccount": {"name": value},
                "priorityClassName": value,
                "commonLabels": {"build": value},
                "podAnnotations": {"example.com/build": value},
                "nodeSelector": {"pool": value},
                "tolerations": [{"key": "pool", "value": value}],
                "extraEnvVars": [{"name": "ZOO_MAX_CNXNS", "value": value}],
                "pdb": {"minAvailable": value},
            }

        for number in 7, 1.5, 20261229, 20261229235959:
            expected = Rendered(values(str(number))).objects
            self.assertEqual(Rendered(values(number)).objects, expected)

    def test_large_numbers_stay_numbers(self) -> None:
        number = 1000660000
        values = {
            "maxSessionTimeout": number,
            "settings": {"Limits": {"DataBytes": number}},
            "podSecurityContext": {"fsGroup": number},
            "tolerations": [{"tolerationSeconds": number}],
        }
        rendered = Rendered(values)
        self.assertIn(f"maxSessionTimeout={number}", rendered.lines)
        for field in '"DataBytes"', "fsGroup", "tolerationSeconds":
            self.assertIn(f"{field}: {number}\n", rendered.text)

    def test_the_policy_closes_what_the_values_ask_for(self) -> None:
        ports = [2181, 2888, 3888, 5003, 5004, 8080, 9141]
        for policy, expected in [
            ({}, [2181, 5003, 5004, 8080, 9141]),
            ({"enabled": True}, [2181, 5004, 9141]),
            ({"allowExternal": False}, []),
        ]:
            rendered = Rendered({"networkPolicy": policy, "metrics": {"enabled": True}})
            self.assertEqual(list(filter(rendered.is_open, ports)), expected)
        outside = {"extraConfig": "server.9=far:2888:3888:observer"}
        for values in {"networkPolicy": {"enabled": False}}, outside:
            self.assertNotIn("NetworkPolicy", Rendered(values).objects)

    def test_a_budget_is_never_weaker_than_its_values(self) -> None:
        for pdb, expected in [
            ({"minAvailable": 2}, 1),
            ({"maxUnavailable": 2}, 1),
            ({"minAvailable": 3}, 0),
            ({"minAvailable": "70%"}, 0),
            ({"maxUnavailable": 0}, 0),
        ]:
            budget = Rendered({"pdb": pdb}).objects["PodDisruptionBudget"]
            self.assertEqual(budget["spec"]["maxUnavailable"], expected, pdb)

    def test_null_turns_the_budget_off(self) -> None:
        rendered = Rendered({"pdb": {"create": None}})
        self.assertNotIn("PodDisruptionBudget", rendered.objects)

    def test_common_labels_stay_out_of_immutable_fields(self) -> None:
        common = {"team": "a"}
        values = {"commonLabels": common, "commonAnnotations": common}
        plain, labelled = Rendered({}).stateful_set, Rendered(values).stateful_set
        for field in "selector", "volumeClaimTemplates":
            self.assertEqual(labelled[field], plain[field])

    def test_scaling_and_the_end_of_a_restore_restart_no_pod(self) -> None:
        changed = Rendered({"replicaCount": 5, "restore": True}).stateful_set
        self.assertEqual(changed["template"], Rendered({}).stateful_set["template"])

    def test_only_the_clients_of_a_single_server_skip_its_readiness(self) -> None:
        one, three = Rendered({"replicaCount": 1}), Rendered({})
        self.assertTrue(one.objects["Service"]["spec"]["publishNotReadyAddresses"])
        self.assertNotIn("publishNotReadyAddresses", three.objects["Service"]["spec"])
        self.assertEqual(one.stateful_set["template"], three.stateful_set["template"])

    def test_the_service_and_further_volumes(self) -> None:
        service = {
            "type": "LoadBalancer",
            "annotations": {"name": "{{ .Release.Name }}"},
            "loadBalancerSourceRanges": ["10.0.0.0/8"],
            "nodePorts": {"client": 32181},
        }
        volume, mount = {"name": "a", "emptyDir": {}}, {"name": "a", "mountPath": "/a"}
        rendered = Rendered(
            {"service": service, "extraVolumes": [volume], "extraVolumeMounts": [mount]}
        )
        found = rendered.objects["Service"]
        self.assertEqual(found["metadata"]["annotations"], {"name": "zk"})
        self.assertEqual(found["spec"]["type"], "LoadBalancer")
        self.assertEqual(found["spec"]["loadBalancerSourceRanges"], ["10.0.0.0/8"])
        self.assertEqual(found["spec"]["ports"][0]["nodePort"], 32181)
        self.assertIn(volume, rendered.pod["volumes"])
        self.assertIn(mount, rendered.container["volumeMounts"])

    def test_a_published_chart_names_the_published_image(self) -> None:
        image = "registry.example.com/team/zabkeeper-zookeeper"
        with tempfile.TemporaryDirectory() as name:
            package = [
                str(CHART.parent / "package"),
                name,
                image,
                "https://example.com",
            ]
            subprocess.run(package, check=True, stdout=subprocess.DEVNULL)
            [chart] = Path(name).glob("*.tgz")
            defaults = yaml.safe_load((FOLDER / "values/bitnami-13.yaml").read_text())
            for values in {}, defaults, {"image": {"registry": "docker.io"}}:
                found = Rendered(values, chart).container["image"]
                self.assertEqual(found.split(":")[0], image)
            readme = subprocess.check_output(["helm", "show", "readme", str(chart)])
            self.assertIn(b"zabkeeper/stop", readme)


if __name__ == "__main__":
    unittest.main()
