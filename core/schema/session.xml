<?xml version="1.0" encoding="UTF-8"?>
<!-- The first record of a session's journal `input`, and all records of its journal `state`. Message ids and the order of fields never change; new fields go to
     the end of a message's fields, with a higher version. An empty record of `state` replaces one that a salvage lost. -->
<sbe:messageSchema xmlns:sbe="http://fixprotocol.io/2016/sbe" package="strandline.session"
                   id="7302" version="4" semanticVersion="1.4" byteOrder="littleEndian">
  <types>
    <composite name="messageHeader">
      <type name="blockLength" primitiveType="uint16"/>
      <type name="templateId" primitiveType="uint16"/>
      <type name="schemaId" primitiveType="uint16"/>
      <type name="version" primitiveType="uint16"/>
    </composite>
    <composite name="varString">
      <type name="length" primitiveType="uint16" maxValue="65534"/>
      <type name="varData" primitiveType="uint8" length="0" characterEncoding="UTF-8"/>
    </composite>
    <composite name="varBytes">
      <type name="length" primitiveType="uint32" maxValue="2147483647"/>
      <type name="varData" primitiveType="uint8" length="0"/>
    </composite>
    <composite name="varData16">
      <type name="length" primitiveType="uint16" maxValue="65534"/>
      <type name="varData" primitiveType="uint8" length="0"/>
    </composite>
    <type name="sha256" primitiveType="uint8" length="32"/>
    <composite name="groupSizeEncoding">
      <type name="blockLength" primitiveType="uint16"/>
      <type name="numInGroup" primitiveType="uint16" maxValue="65534"/>
    </composite>
  </types>
  <!-- The engine of the session, and its configuration. -->
  <sbe:message name="Setup" id="1" blockLength="0">
    <data name="engine" id="1" type="varString"/>
    <data name="setup" id="2" type="varBytes"/>
  </sbe:message>
  <!-- Pieces of the engine's state. They count only if a later Snapshot names their record. -->
  <sbe:message name="Pieces" id="2" blockLength="0" sinceVersion="1">
    <group name="pieces" id="1" blockLength="0" dimensionType="groupSizeEncoding">
      <data name="piece" id="2" type="varBytes"/>
    </group>
  </sbe:message>
  <!-- The position of an engine, and the records with the pieces of its state. -->
  <sbe:message name="Snapshot" id="3" blockLength="76" sinceVersion="1">
    <field name="firstPieces" id="1" type="uint64" offset="0"/>
    <field name="endOfPieces" id="2" type="uint64" offset="8"/>
    <!-- The last command that was applied or skipped. -->
    <field name="command" id="3" type="uint64" offset="16"/>
    <field name="nextEvent" id="4" type="uint64" offset="24"/>
    <!-- The state of the SHA-256 over all events so far: the hash of all complete blocks, the number of bytes, and
         (in `digestRest`) the bytes after the last complete block. -->
    <field name="digestHash0" id="5" type="uint32" offset="32"/>
    <field name="digestHash1" id="6" type="uint32" offset="36"/>
    <field name="digestHash2" id="7" type="uint32" offset="40"/>
    <field name="digestHash3" id="8" type="uint32" offset="44"/>
    <field name="digestHash4" id="9" type="uint32" offset="48"/>
    <field name="digestHash5" id="10" type="uint32" offset="52"/>
    <field name="digestHash6" id="11" type="uint32" offset="56"/>
    <field name="digestHash7" id="12" type="uint32" offset="60"/>
    <field name="digestLength" id="13" type="uint64" offset="64"/>
    <!-- The engine's number for the format of the pieces. A snapshot of format 0 omits it, and states version 1. -->
    <field name="format" id="18" type="uint32" offset="72" sinceVersion="4"/>
    <group name="skipped" id="14" blockLength="8" dimensionType="groupSizeEncoding">
      <field name="command" id="15" type="uint64" offset="0"/>
    </group>
    <data name="digestRest" id="16" type="varData16"/>
    <!-- The first record of the journal `input`, a message Setup. -->
    <data name="setup" id="17" type="varBytes"/>
  </sbe:message>
  <!-- A command that no engine gets. -->
  <sbe:message name="Skipped" id="4" blockLength="8" sinceVersion="1">
    <field name="command" id="1" type="uint64" offset="0"/>
  </sbe:message>
  <!-- Withdraws all earlier snapshots, because one has proved wrong. They allow no trim. -->
  <sbe:message name="Withdrawal" id="5" blockLength="8" sinceVersion="2">
    <!-- The command up to which the session had run. The test of the next snapshot reaches at least this far. -->
    <field name="command" id="1" type="uint64" offset="0"/>
  </sbe:message>
  <!-- All handovers of the session, oldest first. There is at least one. The newest such record counts, and its last
       entry names the engine that owns the session. The record is repeated before each Snapshot. -->
  <sbe:message name="Handovers" id="6" blockLength="0" sinceVersion="3">
    <group name="handovers" id="1" blockLength="104" dimensionType="groupSizeEncoding">
      <!-- The boundary: the commands up to `command` have caused exactly the events before `nextEvent`. -->
      <field name="command" id="2" type="uint64" offset="0"/>
      <field name="nextEvent" id="3" type="uint64" offset="8"/>
      <!-- The last command of the Snapshot from which the new engine computes its state, or 0 for the Setup. -->
      <field name="from" id="4" type="uint64" offset="16"/>
      <!-- The number of commands for which the new engine emits other events. It only informs people. -->
      <field name="differing" id="5" type="uint64" offset="24"/>
      <!-- The state of the SHA-256 over the recorded events before `nextEvent`, as in a Snapshot. -->
      <field name="digestHash0" id="6" type="uint32" offset="32"/>
      <field name="digestHash1" id="7" type="uint32" offset="36"/>
      <field name="digestHash2" id="8" type="uint32" offset="40"/>
      <field name="digestHash3" id="9" type="uint32" offset="44"/>
      <field name="digestHash4" id="10" type="uint32" offset="48"/>
      <field name="digestHash5" id="11" type="uint32" offset="52"/>
      <field name="digestHash6" id="12" type="uint32" offset="56"/>
      <field name="digestHash7" id="13" type="uint32" offset="60"/>
      <field name="digestLength" id="14" type="uint64" offset="64"/>
      <!-- The digest of the events that the new engine emits after `from` up to `command`. Each event has the number
           of its command instead of its own. If `from` is 0, record 0 of `input` comes first, with the number 0. -->
      <field name="computed" id="15" type="sha256" offset="72"/>
      <data name="digestRest" id="16" type="varData16"/>
      <data name="previousEngine" id="17" type="varString"/>
      <data name="engine" id="18" type="varString"/>
    </group>
  </sbe:message>
</sbe:messageSchema>
