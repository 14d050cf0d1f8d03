// The objects of the daemon's API, as far as the page reads them. Only the type checker loads this file.

/**
 * @typedef {object} Setting
 * @property {string} field
 * @property {string | null} key
 * @property {string | null} value
 * @property {string} by
 * @property {string} at
 * @property {string} [version_string]
 * @property {string | null} reason
 */

/**
 * @typedef {object} Member A node that only `gossipd dev` knows has just the first three fields.
 * @property {string} id
 * @property {string | null} hostname
 * @property {string} status
 * @property {string} [since]
 * @property {string} [address]
 * @property {string | null} [availability]
 * @property {string | null} [role]
 * @property {string | null} [manager_status]
 * @property {string[]} [degraded]
 * @property {boolean} [self]
 * @property {Setting[]} [spec]
 * @property {Record<string, string>} [labels]
 * @property {Record<string, string>} [daemon_labels]
 * @property {Record<string, string>} [metadata]
 * @property {string | null} [version]
 * @property {Record<"oldest" | "latest", number> | null} [protocol]
 * @property {number | null} [services_agent]
 * @property {Record<"os" | "arch", string> | null} [platform]
 * @property {Record<"cpus" | "memory_bytes", number> | null} [capacity]
 * @property {string | null} [joined_at]
 * @property {string | null} [certificate_expires_at]
 * @property {number | null} [maintenance_s]
 * @property {number | null} [rtt_us]
 */

/**
 * @typedef {object} Port
 * @property {string} protocol
 * @property {number} published
 * @property {number} target
 */

/**
 * @typedef {object} ServiceName
 * @property {string} name
 * @property {string | null} vip_v4
 * @property {string | null} vip_v6
 */

/**
 * @typedef {object} Endpoint
 * @property {string} id
 * @property {string} network
 * @property {string} node
 * @property {ServiceName | null} service
 * @property {string | null} task
 * @property {string} state
 * @property {string[]} addresses
 * @property {Port[]} ports
 * @property {Record<string, string>} labels
 * @property {string | null} owner_down_since
 */

/** @typedef {Record<"network" | "name" | "node", string>} Attachment */

/**
 * @typedef {object} Conflict
 * @property {string} network
 * @property {string} address
 * @property {Record<"node" | "id", string>[]} endpoints
 * @property {string[]} services
 */

/**
 * @typedef {object} Finding
 * @property {string} code
 * @property {string} severity
 * @property {string} what
 * @property {string} remedy
 * @property {string[]} [nodes] Ids.
 * @property {string[]} [services]
 * @property {FindingPart[]} [parts] Empty for a finding that makes one statement.
 */

/**
 * @typedef {object} FindingPart A statement of a finding, such as the report of one program.
 * @property {string} code Of the finding that the statement belongs to.
 * @property {string | null} report
 * @property {string | null} kind
 * @property {string} what
 * @property {string} remedy
 * @property {string[]} nodes
 * @property {string[]} services
 */

/**
 * @typedef {object} ServiceRow
 * @property {string} name
 * @property {string} state
 * @property {number} for_s
 * @property {string} what
 * @property {string} remedy
 * @property {string | null} finding
 * @property {string} [cause]
 * @property {string[]} [nodes]
 * @property {string | null} [tag] Only the name `TAG.SERVICE` is down, and the service has other usable endpoints.
 */

/**
 * @typedef {object} ServicesStatus
 * @property {string | null} unknown
 * @property {number} as_wanted
 * @property {number} exempt
 * @property {number} not_judged
 * @property {ServiceRow[]} rows
 * @property {GoneService[]} [not_back]
 * @property {{name: string, state: string, waiting: Pick<ServiceRow, "for_s" | "what" | "remedy"> | null}[] | null} [containers]
 * @property {GoneService[]} [gone]
 * @property {RegisteredService[] | null} [registered]
 */

/**
 * @typedef {object} GoneService
 * @property {string} name
 * @property {number} for_s
 * @property {string} what
 * @property {string} remedy
 */

/**
 * @typedef {object} RegisteredService
 * @property {string} name
 * @property {string} state
 * @property {number} failing
 */

/**
 * @typedef {object} Line A line of the event stream. The type of its values depends on its topic.
 * @property {string} type
 * @property {string} topic
 * @property {string} time
 * @property {string} cause
 * @property {string} node
 * @property {number} [revision]
 * @property {any} value
 * @property {any} old
 * @property {any} new
 */

/**
 * @typedef {object} MaintenanceLine A line of the answer to a drain. Its type says which fields it has.
 * @property {string} type
 * @property {string} what
 * @property {string[]} warnings
 * @property {{ detail: string }[]} problems
 */

/**
 * @typedef {object} Entry An entry of the history, with the fields that `log.js` adds.
 * @property {string} kind
 * @property {string} id
 * @property {string} what
 * @property {string} [name] Of an endpoint, or of a tag with its service.
 * @property {string} state
 * @property {number} at In milliseconds; `-Infinity` for a state from before the history.
 * @property {number} [seq]
 * @property {boolean} [trouble]
 * @property {string} [node]
 * @property {string[]} [services]
 * @property {string} [version_string]
 * @property {string} [by]
 * @property {string} [cause]
 * @property {string} [announced]
 * @property {number[]} [endpoint_counts] For each of `services`.
 * @property {string} [why]
 * @property {string} [after]
 * @property {number} [count]
 * @property {Entry} [previous] The entry before it about the same object.
 * @property {Entry} [next]
 */

export {};
