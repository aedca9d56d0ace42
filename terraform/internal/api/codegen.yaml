# The operations of openapi.json that the provider calls.
package: api
output: generated.go
generate:
  models: true
  client: true
compatibility:
  always-prefix-enum-values: true
output-options:
  include-operation-ids:
    - showMe
    - showProject
    - createProject
    - showOperation
    - listOperations
    - showEngine
    - createCluster
    - showCluster
    - patchCluster
    - deleteCluster
    - showCredentials
    - setAllowList
    - showTls
    - setTls
    - setPointInTime
    - setMaintenanceWindow
    - showSettings
    - patchSettings
    - resizeCluster
    - addNode
    - removeNode
    - listDatabases
    - createDatabase
    - deleteDatabase
    - listDbUsers
    - createDbUser
    - setDbUser
    - deleteDbUser
    - showDbUserCredentials
    - listClusterSchedules
    - setSchedule
    - previewSchedule
    - removeSchedule
    - pauseSchedule
    - resumeSchedule
    - addStorage
    - showStorage
    - setStorage
    - removeStorage
    - addNotifier
    - showNotifier
    - setNotifier
    - removeNotifier
