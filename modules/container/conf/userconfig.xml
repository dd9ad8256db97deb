<!DOCTYPE safe>
<!-- Containers of Podman or Docker on a pair of nodes.
     Fill in the first three; `havre module config` says whether the other values fit. -->
<safe>
  <!-- Containers or pods in the order of their start, with commas; or a compose project. -->
  <macro name="NAMES" value="NAMES_TO_BE_DEFINED"/>
  <macro name="VIRTUAL_IP" value="VIRTUAL_IP_TO_BE_DEFINED"/>
  <!-- Holds the volumes. -->
  <macro name="DIRECTORY" value="DIRECTORY_TO_BE_DEFINED"/>
  <!-- podman or docker. -->
  <macro name="ENGINE" value="podman"/>
  <!-- What NAMES are: container, pod or compose. -->
  <macro name="KIND" value="container"/>
  <!-- Asked besides the containers' own health checks: http://ADDRESS/PAGE or none. -->
  <macro name="PROBE" value="none"/>
  <!-- Volumes that need not follow (caches), by their paths in the container, with commas. -->
  <macro name="LOCAL_VOLUMES" value=""/>
  <!-- Containers that may end with exit status 0, with commas. -->
  <macro name="ONE_SHOT" value=""/>
  <!-- Seconds until the first answer, and of silence after it; then a restart follows. -->
  <macro name="BOOT_LIMIT_S" value="300"/>
  <macro name="SILENCE_LIMIT_S" value="30"/>
  <service mode="mirror" boot="auto" onstartfailure="stop">
    <heart pulse="500" timeout="5000">
      <heartbeat name="default" ident="flow"/>
    </heart>
    <vip>
      <interface_list>
        <interface arpreroute="on">
          <real_interface>
            <virtual_addr addr="%VIRTUAL_IP%" where="one_side_alias"/>
          </real_interface>
        </interface>
      </interface_list>
    </vip>
    <rfs verify="30d">
      <replicated dir="%DIRECTORY%" mode="read_only"/>
    </rfs>
    <check>
      <custom ident="containers" when="prim" exec="check_guest" action="restart" interval="3"/>
    </check>
    <!-- The checker has waited long enough when it fails. -->
    <failover period="500" handle_time="500"/>
    <user starttimeout="900">
      <var name="NAMES" value="%NAMES%"/>
      <var name="DIRECTORY" value="%DIRECTORY%"/>
      <var name="ENGINE" value="%ENGINE%"/>
      <var name="KIND" value="%KIND%"/>
      <var name="PROBE" value="%PROBE%"/>
      <var name="LOCAL_VOLUMES" value="%LOCAL_VOLUMES%"/>
      <var name="ONE_SHOT" value="%ONE_SHOT%"/>
      <var name="BOOT_LIMIT_S" value="%BOOT_LIMIT_S%"/>
      <var name="SILENCE_LIMIT_S" value="%SILENCE_LIMIT_S%"/>
    </user>
  </service>
</safe>
